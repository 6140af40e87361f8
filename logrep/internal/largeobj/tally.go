package largeobj

import (
	"slices"

	"mtm"
	"mtm/logrep/internal/audit"
	"mtm/logrep/internal/payload"
)

// framePages bounds the rows in one frame. The messages are far larger: PostgreSQL's cost for each grows with the size of the transaction.
const framePages = 128

// Tally counts what the messages of one transaction have said. The zero value is ready.
type Tally struct {
	writes  int64 // that they are about
	objects int   // new, changed and removed ones
	pages   int64 // new ones less removed ones
}

// Take passes on a message with payload.PrefixObjects or payload.PrefixPages as frames.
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

// ErrUnsent refuses a transaction of which the gateway did not know that it may have written a large object.
var ErrUnsent = &mtm.Error{
	Code: mtm.CodeSerialization, Msg: "the transaction changed a large object in a way that mtm did not foresee",
	Detail: "From now on this node checks each transaction for such changes.", Hint: "The transaction might succeed if retried.",
}

var errIncomplete = &mtm.Error{
	Code: mtm.CodeNotSupported, Msg: "the transaction's changes of large objects cannot be replicated",
	Detail: "It changed one after its commit had begun, or locked rows of pg_largeobject.", Hint: "Change large objects only through their functions, before COMMIT.",
}

// Check refuses the transaction unless the messages have all that the log has. logged is nil if that has nothing.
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
