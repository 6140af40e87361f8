package largeobj

import (
	"slices"

	"mtm/internal/mtm"
	"mtm/logrep/internal/audit"
	"mtm/logrep/payload"
)

// framePages bounds how many large-object pages go into one record of the data that is sent to other nodes. The pages leave PostgreSQL in far larger
// logical messages, since each message is costly in a large transaction, and are split up here.
const framePages = 128

// Tally counts the changes of large objects in one transaction's logical messages, for comparison with the WAL. The zero value is ready to use.
type Tally struct {
	// writes is how many writes to large objects the transaction had made when mtm.send_large_objects emitted them as logical messages for the other
	// nodes. If the WAL has more at commit, a change would not be replicated.
	writes  int64
	objects int // the number of large objects that the messages create, change or remove
	// pages is the net number of rows that the messages add to pg_largeobject on the other nodes. It must match the WAL, or the transaction is
	// aborted.
	pages int64
}

// Take handles a logical message with changes of large objects: their metadata (payload.PrefixObjects) or their data (payload.PrefixPages). It counts
// the changes, for a later check against the WAL, and calls frame with one or more pieces of content to send to the other nodes.
func (t *Tally) Take(prefix string, content []byte, frame func(kind byte, body []byte) error) error {
	if prefix == payload.PrefixPages {
		return t.takePages(content, frame)
	}
	l, err := payload.ParseLargeObjects(content)
	if err != nil {
		return err
	}
	t.writes += l.Writes
	t.objects += len(l.Objects) + len(l.Removed.Objects)
	for _, r := range l.Removed.Pages {
		t.pages -= r.Last - r.First + 1
	}
	return frame(payload.KindObjects, content)
}

func (t *Tally) takePages(content []byte, frame func(kind byte, body []byte) error) error {
	pages, err := payload.ParsePages(content)
	t.pages += int64(len(pages))
	from := 0
	for chunk := range slices.Chunk(pages, framePages) {
		to := chunk[len(chunk)-1].To
		if err := frame(payload.KindPages, content[from:to]); err != nil {
			return err
		}
		from = to
	}
	return err
}

// ErrUnsent aborts a transaction whose change of a large object was not collected for the other nodes. To save a round trip, the gateway collects
// such changes only if the transaction's SQL looks as if it could make any, and this time that prediction was wrong.
var ErrUnsent = &mtm.Error{
	Code: mtm.CodeSerialization, Msg: "the transaction changed a large object in a way that mtm did not foresee",
	Detail: "From now on this node checks each transaction for such changes.", Hint: "The transaction might succeed if retried.",
}

var errIncomplete = &mtm.Error{
	Code: mtm.CodeNotSupported, Msg: "the transaction's changes of large objects cannot be replicated",
	Detail: "It changed one after its commit had begun, or locked rows of pg_largeobject.", Hint: "Change large objects only through their functions, before COMMIT.",
}

// Check returns an error unless the logical messages passed to Take, which go to the other nodes, have all the changes of large objects that the WAL
// shows for the transaction. logged is nil if the WAL shows none.
func (t *Tally) Check(logged *audit.LargeObjects) error {
	var want Tally
	if logged != nil {
		want = Tally{writes: logged.Writes, objects: len(logged.Objects), pages: logged.Inserted.Count - logged.Deleted.Count}
	}
	switch *t {
	case want:
		return nil
	case Tally{}:
		return ErrUnsent
	}
	return errIncomplete
}
