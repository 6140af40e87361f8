package main

import (
	"fmt"
	"strconv"

	"mtm/internal/mtm"
)

// parseNodeID reads a node's ID from the command line.
func parseNodeID(word string) (int, error) {
	id, err := strconv.Atoi(word)
	if err != nil || id < 1 || id > mtm.MaxNodes {
		return 0, usageError{fmt.Errorf("node %q: must be a number from 1 to %d", word, mtm.MaxNodes)}
	}
	return id, nil
}
