package verify

import (
	"slices"
	"strings"
)

// The values of Difference.Kind that decide something. catalog.sql gives all but the last two, and many others.
const (
	KindRole            = "role"
	kindMembership      = "role membership"
	kindGrantors        = "grantors"
	kindRoleSetting     = "role setting"
	kindDatabase        = "database"
	kindDatabaseSetting = "database setting"
	KindServerSetting   = string(ServerSetting)
	kindComment         = "comment"
	KindColumn          = "column"
	KindConstraint      = "constraint"
	kindPassword        = "role password"
	// LargeObjects is that of the undecided Difference which says that the contents of large objects could not be read.
	LargeObjects = "large objects"
)

// OfRoles reports whether d is about a role, or is repaired with the roles.
func (d Difference) OfRoles() bool {
	return slices.Contains([]string{KindRole, kindMembership, kindRoleSetting, kindPassword, kindGrantors}, d.Kind) ||
		d.Kind == kindDatabaseSetting && strings.Contains(d.Name, " of role ") || d.isRoleComment()
}

// OfGrantors reports whether d is about who has granted a membership, or a privilege on the database or a parameter, that all nodes have.
func (d Difference) OfGrantors() bool { return d.Kind == kindGrantors }

func (d Difference) isRoleComment() bool {
	return d.Kind == kindComment && strings.HasPrefix(d.Name, "on role ")
}

// OfServer reports whether d lies in the configuration or the libraries of a server, which neither a statement nor a fresh copy changes.
func (d Difference) OfServer() bool {
	return d.Kind == KindServerSetting || d.Kind == kindDatabase && d.Name == "collation version"
}

// IsWatched reports whether the nodes compare the subject of d all the time, and warn of it for as long as it differs.
func (d Difference) IsWatched() bool {
	return d.OfRoles() && !d.isRoleComment() && !d.OfGrantors() || d.OfServer() || d.Kind == kindDatabaseSetting
}
