package overview

import (
	"cmp"
	"slices"
)

// Section is a heading of docs/warnings.md.
type Section int

// The sections, in the order of the page.
const (
	OfCluster Section = iota + 1
	OfReach
	OfService
	OfCommits
	OfSpace
	OfSlots
	OfConfiguration
	OfCauses // of CodeConfiguration
)

// Declaration is all that is fixed about one kind of warning, and its row in docs/warnings.md. The texts are Markdown. They use the
// glossary's terms bare: the page links the first use of each.
type Declaration struct {
	Section  Section
	Code     Code
	Cause    CauseName
	Severity Severity // with which it is raised; empty: Warn
	Grading  string   // for the manual, if the raiser may change the severity: when it has which
	Excerpt  string   // beside a Cause: the words of the message that tell the cause
	Meaning  string
	Remedy   string
	Page     string // where the manual says more, as a link from docs/
}

// WarningKind raises a declared warning. A test of cmd/mtmd fails if other code gives a Warning its Code.
type WarningKind struct{ declared *Declaration }

var declarations []Declaration

// Declare registers a kind of warning. The package that raises it calls Declare once, to initialize a variable of the package.
func Declare(d Declaration) WarningKind {
	d.Severity = cmp.Or(d.Severity, Warn)
	declarations = append(declarations, d)
	return WarningKind{&d}
}

// DeclareCause is Declare for a cause of CodeConfiguration.
func DeclareCause(d Declaration) WarningKind {
	d.Section, d.Code = OfCauses, CodeConfiguration
	return Declare(d)
}

// Declarations lists what the packages of this program have declared.
func Declarations() []Declaration { return slices.Clone(declarations) }

// New is a warning about the cluster, or about the node that reports it.
func (k WarningKind) New(message, hint string) Warning { return k.About(0, message, hint) }

// About is a warning about a node.
func (k WarningKind) About(node int, message, hint string) Warning {
	d := k.declared
	return Warning{Severity: d.Severity, Code: d.Code, Cause: d.Cause, Node: node, Message: message, Hint: hint}
}
