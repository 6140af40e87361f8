package units

import (
	"strconv"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// ExtendCommand calls ExtendFlags for cmd and all commands below it.
func ExtendCommand(cmd *cobra.Command) {
	cmd.InitDefaultHelpFlag()
	cmd.InitDefaultVersionFlag()
	ExtendFlags(cmd.Flags())
	ExtendFlags(cmd.PersistentFlags())
	for _, child := range cmd.Commands() {
		ExtendCommand(child)
	}
}

// ExtendFlags makes the duration and boolean flags that fs has now accept the notations of this package.
func ExtendFlags(fs *pflag.FlagSet) {
	fs.VisitAll(func(f *pflag.Flag) {
		switch f.Value.Type() {
		case "duration":
			f.Value = durationFlag{f.Value}
			if f.DefValue == "0s" {
				f.DefValue = "0" // the only zero that pflag omits from the help of a type that is not its own
			}
		case "bool":
			f.Value = boolFlag{f.Value, f.DefValue == "true"}
		}
	})
}

type durationFlag struct{ pflag.Value }

func (f durationFlag) Set(text string) error {
	d, err := ParseDuration(text)
	if err != nil {
		return err
	}
	return f.Value.Set(d.String())
}

type boolFlag struct {
	pflag.Value
	onByDefault bool
}

func (f boolFlag) Set(text string) error {
	b, err := ParseBool(text)
	if err != nil {
		return err
	}
	return f.Value.Set(strconv.FormatBool(b))
}

// IsBoolFlag makes the help show [=true|false], which only a switch needs that is on by default.
func (f boolFlag) IsBoolFlag() bool { return f.onByDefault }
