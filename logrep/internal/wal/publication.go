package wal

import (
	"context"
	"fmt"
	"strconv"

	"mtm/internal/mtm"
	"mtm/logrep/internal/postgres"
)

// PostgreSQL decodes each change by the publication as it was when the change was made, and gives no sign of a change that it leaves out. A
// transaction that creates, alters, renames or drops a publication, by whatever statement, has an invalidation message in its commit record for
// the catalog cache PUBLICATIONNAME. The message has the hash of the publication's name.

// publicationWatch looks for such a message.
type publicationWatch struct {
	on      bool
	hash    uint32
	after   mtm.LSN // commits up to here do not count
	changed bool
}

// WatchPublication makes the reader look for changes of the publication name in its database that are committed after the position after. Call
// it before the first CatchUp.
func (r *Reader) WatchPublication(ctx context.Context, name string, after mtm.LSN) error {
	rows, err := postgres.Query(ctx, r.conn, "SELECT hashname($1::name)", name)
	if err != nil {
		return fmt.Errorf("watch publication %q: %w", name, err)
	}
	hash, err := strconv.ParseInt(string(rows[0][0]), 10, 32)
	r.tracker.publication = publicationWatch{on: true, hash: uint32(hash), after: after}
	return err
}

// PublicationChanged reports whether the WAL that was read so far has a change of the watched publication.
func (r *Reader) PublicationChanged() bool { return r.tracker.publication.changed }

// republished looks at the invalidation messages of the commit record r.
func (k *tracker) republished(r *record, messages []byte) {
	w := &k.publication
	if !w.on || r.end <= w.after {
		return
	}
	for ; len(messages) >= invalidationSize; messages = messages[invalidationSize:] {
		if int8(messages[0]) == k.format.publicationNames && order.Uint32(messages[4:]) == k.database && order.Uint32(messages[8:]) == w.hash {
			w.changed = true
		}
	}
}
