package payload

import (
	"encoding/binary"
	"fmt"

	"mtm/internal/text/anybytes"
)

// The kinds of frames that carry large objects.
const (
	// KindObjects is the kind of a frame that describes, in JSON, large objects that the transaction has created, changed or removed (LargeObjects).
	KindObjects = 'L'
	// KindPages is a frame with rows for pg_largeobject. Each is the OID, the number of the page and the length of its data as uint32, and the data.
	KindPages = 'G'
)

// IsLarge reports whether f carries changes of large objects.
func (f Frame) IsLarge() bool { return f.Kind == KindObjects || f.Kind == KindPages }

// These are the prefixes of the logical messages that replicate large objects: PrefixObjects for their metadata and removals, and PrefixPages for
// their data. Capture forwards them to the other nodes as KindObjects and KindPages.
const (
	PrefixObjects = "mtm.objects"
	PrefixPages   = "mtm.pages"
)

// LargeObjects is the JSON record that tells the other nodes of created, changed and removed large objects. It has only the fields that Go code
// needs, as for counting the changes. mtm.apply_large_objects reads the rest (sql/schema/largeobjects.sql).
type LargeObjects struct {
	// Writes is how many writes to large objects the WAL had for the transaction when its changes were collected for sending, so that any later write
	// can be detected. Only the transaction's first message about large objects has it.
	Writes int64 `json:"writes,omitempty"`
	// Removed lists the existing rows that the transaction has deleted or replaced. In the payload, all removals precede the new rows.
	Removed Removed `json:"removed,omitzero"`
	// Objects has one element for each new or changed large object. Go code only counts them, so their fields are not decoded.
	Objects []struct{} `json:"objects,omitempty"`
}

// Removed lists removed pages (rows of pg_largeobject), comments, security labels and large objects by their keys.
type Removed struct {
	Pages   []PageRange `json:"pages,omitempty"`
	Notes   []Note      `json:"notes,omitempty"`
	Objects []uint32    `json:"objects,omitempty"`
}

// PageRange is the pages First to Last of a large object. All pages in the range exist.
type PageRange struct {
	OID   uint32 `json:"oid"`
	First int64  `json:"first"`
	Last  int64  `json:"last"`
}

// Note identifies a large object's security label from Provider, or its comment if Provider is empty.
type Note struct {
	OID      uint32 `json:"oid"`
	Provider string `json:"provider,omitempty"`
}

// ParseLargeObjects reads the body of a frame of KindObjects.
func ParseLargeObjects(body []byte) (l LargeObjects, err error) {
	if err := anybytes.Unmarshal(body, &l); err != nil {
		return l, fmt.Errorf("%w: large objects: %w", ErrPayload, err)
	}
	return l, nil
}

// Page is a row of a frame of KindPages. Its data is body[From:To].
type Page struct {
	OID, Number uint32
	From, To    int
}

const pageHeader = 12

// ParsePages reads the body of a frame of KindPages.
func ParsePages(body []byte) (pages []Page, err error) {
	for at := 0; at < len(body); {
		head := body[at:]
		if len(head) < pageHeader || int64(binary.BigEndian.Uint32(head[8:])) > int64(len(head)-pageHeader) {
			return nil, fmt.Errorf("%w: a page of a large object is cut short", ErrPayload)
		}
		p := Page{OID: binary.BigEndian.Uint32(head), Number: binary.BigEndian.Uint32(head[4:]), From: at + pageHeader}
		p.To = p.From + int(binary.BigEndian.Uint32(head[8:]))
		pages, at = append(pages, p), p.To
	}
	return pages, nil
}
