package main

import (
	"context"
	"log/slog"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"mtm/admin/variables"
	"mtm/operator/container"
)

// newContainer is the entry point of the image. As in the official image of PostgreSQL, its arguments are the server's options, or another
// command to run.
func newContainer() *cobra.Command {
	return &cobra.Command{
		Use: "container [postgres] [OPTION...]", Short: "Run PostgreSQL and mtmd in a container", Hidden: true, DisableFlagParsing: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := container.ForbidCoreFiles(); err != nil {
				return err
			}
			if len(args) == 0 || strings.HasPrefix(args[0], "-") {
				args = slices.Insert(args, 0, "postgres")
			}
			asks := func(arg string) bool {
				return slices.Contains([]string{"-?", "--help", "-V", "--version", "--describe-config"}, arg)
			}
			if args[0] != "postgres" || slices.ContainsFunc(args, asks) {
				path, err := exec.LookPath(args[0])
				if err != nil {
					return err
				}
				if args[0] == "mtm-referee" && !slices.ContainsFunc(args, asks) {
					if err := container.SetRefereeDefaults(args); err != nil {
						return err
					}
				}
				env := os.Environ()
				if slices.Contains([]string{"mtmd", "mtmctl", "mtm-referee"}, args[0]) {
					env = slices.DeleteFunc(env, variables.IsUnknown) // they have had their warning
				}
				return syscall.Exec(path, args, env)
			}
			hostname, _ := os.Hostname() // without it, MTM_NODE_ID is asked for
			config, err := container.ReadConfig(os.Getenv, hostname)
			if err != nil {
				return err
			}
			ctx, stop := signal.NotifyContext(context.WithoutCancel(cmd.Context()), syscall.SIGTERM, syscall.SIGINT) // SIGHUP reloads
			defer stop()
			return container.Run(ctx, config, args[1:], slog.New(slog.NewTextHandler(cmd.ErrOrStderr(), nil)))
		},
	}
}

// newContainerBackup takes a backup at once, beside those that the container takes by its schedule.
func newContainerBackup() *cobra.Command {
	return &cobra.Command{
		Use: "container-backup [OPTION...]", Short: "Run pgbackrest backup for the node in this container", Hidden: true, DisableFlagParsing: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			return container.BackUp(cmd.Context(), os.Getenv("PGDATA"), args)
		},
	}
}

// newContainerReady is for a health check that is a command.
func newContainerReady() *cobra.Command {
	return &cobra.Command{
		Use: "container-ready", Short: "Fail unless the node in this container serves", Hidden: true, Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return container.Ready(cmd.Context(), os.Getenv("MTM_HEALTH_LISTEN"))
		},
	}
}
