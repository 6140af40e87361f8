package largeobj

import (
	"slices"

	"mtm"
	"mtm/logrep/internal/audit"
	"mtm/logrep/internal/payload"
)

// framePages bounds the large-object pages in one frame of the data that is sent to other nodes. The logical messages that carry the pages out of
// PostgreSQL are far larger, because PostgreSQL's cost for each message grows with the size of the transaction.
const framePages = 128

// Tally counts the changes of large objects in one transaction's logical messages, for comparison with the WAL. The zero value is ready to use.
type Tally struct {
	// writes is how many writes to large objects the transaction's logical messages claim to cover. It must equal the number in the WAL.
	writes  int64
	objects int   // the number of large objects that the messages create, change or remove
	pages   int64 // the rows of pg_largeobject that the messages add, minus those that they remove
}

// Take counts the changes in a message with payload.PrefixObjects or payload.PrefixPages, and passes its content to frame as one or more frames.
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

// ErrUnsent refuses a transaction that has changed a large object which the gateway did not send, because it did not expect such a change.
var ErrUnsent = &mtm.Error{
	Code: mtm.CodeSerialization, Msg: "the transaction changed a large object in a way that mtm did not foresee",
	Detail: "From now on this node checks each transaction for such changes.", Hint: "The transaction might succeed if retried.",
}

var errIncomplete = &mtm.Error{
	Code: mtm.CodeNotSupported, Msg: "the transaction's changes of large objects cannot be replicated",
	Detail: "It changed one after its commit had begun, or locked rows of pg_largeobject.", Hint: "Change large objects only through their functions, before COMMIT.",
}

// Check returns an error unless the counted messages have all the changes that the WAL shows. logged is nil if the WAL shows none.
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
