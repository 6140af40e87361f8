package main

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"
)

const repairFromHelp = `With --repair-from N, verify is mtmctl repair with node N in place of the majority: it makes the roles, definitions
and rows of all other nodes equal to those of node N. It gives no node a fresh copy, and breaks no foreign key. Unless
--force is given, it stops before it changes anything if node N is damaged, or if a majority contradicts it.

If the nodes are equal in the end, --repair-from and --clear-incidents clear their incidents, which ends the warning
of status. Both need --node or --dev, and can be repeated after any failure. Further exit codes: 4 stopped,
7 not confirmed. With --dry-run, the exit code is that of the comparison.`

// repairFlags are the flags of repair, and those with which verify changes something.
type repairFlags struct {
	change
	from         int
	clear, force bool

	trust       int
	discardData bool
}

func (r *repairFlags) addTo(cmd *cobra.Command) {
	cmd.Flags().IntVar(&r.from, "repair-from", 0, "ID of the node whose rows are right; the others are changed to match")
	cmd.Flags().BoolVar(&r.force, "force", false, "with --repair-from: also overwrite what a majority agrees on")
	cmd.Flags().BoolVar(&r.clear, "clear-incidents", false, "if the nodes are equal, clear their incidents")
	r.addDestructiveFlags(cmd)
}

// wanted reports whether verify is to change something, and checks that the flags fit.
func (r *repairFlags) wanted(cmd *cobra.Command, f *verifyFlags) (bool, error) {
	switch given := cmd.Flags().Changed("repair-from"); {
	case given && r.from < 1:
		return false, usageError{fmt.Errorf("--repair-from %d: must be the ID of a node", r.from)}
	case !given && r.force:
		return false, usageError{errors.New("--force needs --repair-from")}
	case !given && !r.clear:
		return false, nil
	case len(f.urls) > 0 || f.database != "":
		return false, usageError{errors.New("--repair-from and --clear-incidents work on all of the cluster's databases: use --node or --dev, without --url and --database")}
	}
	return true, nil
}
