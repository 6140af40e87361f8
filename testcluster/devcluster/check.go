package devcluster

import (
	"errors"
	"fmt"
	"os"
)

// This file checks the arguments of changes without making them, for dry runs.

// CheckStart refuses options and a directory that Start would refuse, and gives the number of nodes.
func CheckStart(dir string, opts Options) (nodes int, err error) {
	if opts, err = opts.withDefaults(); err != nil {
		return 0, err
	}
	if entries, err := os.ReadDir(dir); len(entries) > 0 {
		return 0, fmt.Errorf("%s is not empty", dir)
	} else if err != nil && !errors.Is(err, os.ErrNotExist) {
		return 0, err
	}
	if len(opts.PgBins) == 0 {
		_, err = FindPgBin()
	}
	return opts.Nodes, err
}

// CheckTarget refuses a node, or a referee, that the cluster does not have.
func (c *Cluster) CheckTarget(id int, w What) error {
	_, err := c.target(id, w)
	return err
}

// CheckSides refuses what Partition would.
func (c *Cluster) CheckSides(sides string, oneWay bool) error {
	_, err := c.sides(sides, oneWay)
	return err
}

// CheckLink refuses a link that Slow would.
func (c *Cluster) CheckLink(link string) error {
	_, _, err := c.link(link)
	return err
}

// CheckReferee refuses a cluster that cannot get a referee.
func (c *Cluster) CheckReferee() error {
	if c.st.Referee != nil {
		return errors.New("the cluster has a referee already")
	}
	if len(c.st.Nodes) < 2 {
		return errors.New("a referee is for two nodes, and the cluster has one")
	}
	return nil
}
