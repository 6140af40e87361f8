package plan

import (
	"mtm/sql/gateway/internal/graph"
	"mtm/sql/statement"
)

// The gateway *guesses* that a block has only read if its code shows nothing else. It then sends the check of that guess together with the COMMIT.
// Safety rests on the check alone, which fails unless State.Writes would answer WroteNothing (docs/contributing/design.md).

// CodeWrongGuess is the SQLSTATE with which CommitGuessed fails if the guess was wrong.
const CodeWrongGuess = "22P02"

var (
	// CommitGuessed commits the open block on this node alone, unless it may have written. After CodeWrongGuess, UndoGuess must follow.
	CommitGuessed = []Step{
		Declare("guess", "SAVEPOINT _mtm_guess"),
		Declare("only_read", "SELECT (CASE WHEN "+mayHaveWritten+" THEN 'mtm: harmless; this block may have written, and commits in another way' END)::pg_catalog.int4"),
		End,
	}
	// UndoGuess makes the block usable again, with all that it has done.
	UndoGuess = []Step{Once("ROLLBACK TO _mtm_guess").Flagged(Ends), Once("RELEASE _mtm_guess")}
)

// What the code of a block may do that is guessed to have only read.
const (
	effectsOfReads  = statement.Sets | statement.Undoes
	commandsOfReads = statement.SetsPath
)

// Guesses reports whether the client's block, whose Mode is Unknown, is to end by CommitGuessed.
func (s *State) Guesses() bool {
	b, r := &s.Block, s.Reach()
	known := r.Listed || !r.ran.queries && !b.Ran()
	plain := r.All()&^effectsOfReads == 0 && (r.Commands|b.Commands)&^commandsOfReads == 0 && r.ran.locking.Weakest == 0 && !b.Temporary
	// The check cannot see that a sequence was used.
	return known && plain && !r.Defines && !r.ran.fills && len(r.Relations(graph.Write)) == 0 && !s.mayHaveDrawn(r)
}
