package verify

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/jackc/pgx/v5"

	"mtm/internal/mtm"
	"mtm/internal/pg/pgpool"
	"mtm/internal/text/anybytes"
	"mtm/logrep/conninfo"
)

// A foreign key's child table refers to its parent table. A value is a JSON array with the text of each of the key's columns. An orphan is a
// value that a child has, and no parent. One query reads only one table (rights.go), so values pass through this process, a batch at a time.

const (
	valuesPerBatch = 10000
	maxLost        = 100000 // bounds ForeignKey.lost
	shownOrphans   = 3
)

// ErrKeys is in the error of a check that has come to no result.
var ErrKeys = errors.New("could not check the foreign keys")

// ForeignKey is one of a database.
type ForeignKey struct {
	Name          string
	Child, Parent string   // quoted, with their schemas
	Children      []string // the tables that hold the rows of Child: itself, or its partitions
	Parents       []string
	Valid         bool
	Full          bool // MATCH FULL: a child with only some NULLs is an orphan
	Temporal      bool // the last column is a PERIOD: parents match if they overlap it, and together must cover it
	Columns       []keyColumn

	lost []string // the values that Foresee has seen parents lose. They tell new orphans from old ones in a key that is not valid.
}

// keyColumn has the quoted names of a pair of columns, and the types as which Operator compares them.
type keyColumn struct {
	Child, Parent, ChildType, ParentType, Operator string
	Polymorphic                                    bool   // the types are the columns' own, and so a user's
	Collate                                        string // the clause of the parent's collation, if that is nondeterministic and so decides what is equal
}

const foreignKeysSQL = `SELECT quote_ident(conname), conrelid::regclass::text, confrelid::regclass::text,
	ARRAY(SELECT oid::regclass::text FROM pg_class WHERE relkind = 'r' AND oid = ANY (conrelid || ARRAY(SELECT relid::oid FROM pg_partition_tree(conrelid)))),
	ARRAY(SELECT oid::regclass::text FROM pg_class WHERE relkind = 'r' AND oid = ANY (confrelid || ARRAY(SELECT relid::oid FROM pg_partition_tree(confrelid)))),
	convalidated, confmatchtype = 'f', to_jsonb(co) @> '{"conperiod": true}', (SELECT json_agg(json_build_object('Child', quote_ident(c.attname), 'Parent', quote_ident(p.attname), 'Polymorphic', l.typtype = 'p',
			'Collate', (SELECT format(' COLLATE %s.%I', collnamespace::regnamespace, collname) FROM pg_collation WHERE oid = p.attcollation AND NOT collisdeterministic),
			'Operator', format('OPERATOR(%s.%s)', oprnamespace::regnamespace, oprname), 'ChildType', base.names[1], 'ParentType', base.names[2]) ORDER BY k.n)
		FROM unnest(conkey, confkey, conpfeqop) WITH ORDINALITY k (child, parent, op, n) JOIN pg_operator o ON o.oid = k.op JOIN pg_type l ON l.oid = oprleft
			JOIN pg_attribute c ON (c.attrelid, c.attnum) = (conrelid, k.child) JOIN pg_attribute p ON (p.attrelid, p.attnum) = (confrelid, k.parent),
			LATERAL (WITH RECURSIVE chain (side, oid) AS (
					VALUES (1, CASE l.typtype WHEN 'p' THEN c.atttypid ELSE oprright END), (2, CASE l.typtype WHEN 'p' THEN p.atttypid ELSE oprleft END)
					UNION ALL SELECT side, typbasetype FROM chain JOIN pg_type USING (oid) WHERE typtype = 'd')
				SELECT array_agg(format('%s.%I', typnamespace::regnamespace, typname) ORDER BY side) FROM chain JOIN pg_type USING (oid) WHERE typtype <> 'd') base (names))
FROM pg_constraint co JOIN pg_class t ON t.oid = conrelid
WHERE contype = 'f' AND conparentid = 0 AND relpersistence <> 't' AND relnamespace::regnamespace::text <> 'mtm' AND to_jsonb(co) ->> 'conenforced' IS DISTINCT FROM 'false'
ORDER BY 2, 1`

func (k *ForeignKey) String() string { return k.Name + " of table " + k.Child }

// Breach is what is known of the orphans of a key. The search ends with the first batch that has any.
type Breach struct {
	Key      *ForeignKey
	Examples []string // as "(id) = (1)", by the parent's columns
	Holders  []int    // the positions of the nodes that have a parent of one now
}

// Choice tells which node's version of a row stands after a repair, as an index of nodes, or -1 if each keeps its own. nodes are the
// positions of those that can read the table, and versions has the ascending hashes of their rows with one key.
type Choice func(nodes []int, versions [][]int64, keyless bool) int

// Keys checks the foreign keys of one database. It only reads.
type Keys struct {
	All []*ForeignKey

	v       *verifier
	model   int                // the position of the node whose definitions count
	tables  []map[string]table // by node
	choices map[string]Choice  // of the running check
	cursors int
}

// OpenKeys connects to the sources, and reads the keys of the one at position model. An empty database is that of the sources.
func OpenKeys(ctx context.Context, sources []Source, database string, model int) (_ *Keys, err error) {
	sources = slices.Clone(sources)
	k := &Keys{v: newVerifier(sources, Options{}), model: model, tables: make([]map[string]table, len(sources))}
	for i := range sources {
		if sources[i].URL, err = conninfo.WithDatabase(sources[i].URL, database); err != nil {
			return nil, err
		}
	}
	if err = k.v.connect(ctx, sources); err == nil {
		rows, _ := k.v.conns[model].Query(ctx, foreignKeysSQL)
		k.All, err = pgx.CollectRows(rows, pgx.RowToAddrOfStructByPos[ForeignKey])
	}
	if err == nil && len(k.All) > 0 {
		err = k.v.each(func(i int) (err error) { k.tables[i], err = k.v.readTables(ctx, i); return err })
	}
	if err != nil {
		k.Close()
		return nil, fmt.Errorf("%w: %w", ErrKeys, err)
	}
	return k, nil
}

// Close ends the sessions.
func (k *Keys) Close() { k.v.close() }

// Foresee looks for the orphans that a repair would leave, among the values that it gives to children or takes from parents. choices has the
// tables that it changes. A key that is not valid may keep orphans whose parent no node has.
func (k *Keys) Foresee(ctx context.Context, key *ForeignKey, choices map[string]Choice) (*Breach, error) {
	return k.search(ctx, key, choices, func(s *search) error {
		key.lost, s.tolerant = nil, !key.Valid
		if _, err := s.changed(ctx, key.Children, asChild, s.referring.add); err != nil {
			return err
		}
		complete, err := s.changed(ctx, key.Parents, asParent, func(value string) error {
			if !key.Valid && len(key.lost) < maxLost {
				key.lost = append(key.lost, value)
			}
			return s.leaving.add(value)
		})
		if err == nil && !complete && key.Valid { // what a node cannot read may be a parent that it will lose
			return s.allChildren(ctx)
		}
		return err
	})
}

// Check looks for the orphans that there are. In a key that is not valid, only those count whose parent Foresee has seen.
func (k *Keys) Check(ctx context.Context, key *ForeignKey) (*Breach, error) {
	return k.search(ctx, key, nil, func(s *search) (err error) {
		if key.Valid {
			return s.allChildren(ctx)
		}
		for _, value := range key.lost {
			if err == nil {
				err = s.leaving.add(value)
			}
		}
		return err
	})
}

// search is one for the orphans of a key. Parents' values in leaving become children's values in referring.
type search struct {
	*Keys
	key                *ForeignKey
	leaving, referring batch
	tolerant           bool // of orphans whose parent no node has
	found              *Breach
}

var errFound = errors.New("an orphan is found")

func (k *Keys) search(ctx context.Context, key *ForeignKey, choices map[string]Choice, feed func(*search) error) (*Breach, error) {
	var s *search
	run := func() error {
		s, k.choices = &search{Keys: k, key: key}, choices
		s.leaving.anyBytes = pgpool.AnyBytes(k.v.conns[0].PgConn())
		s.referring.anyBytes = s.leaving.anyBytes
		s.leaving.do = func(values []string) error { return s.findChildren(ctx, values) }
		s.referring.do = func(values []string) error { return s.findOrphans(ctx, values) }
		return k.v.withRights(ctx, func() error {
			err := feed(s)
			for _, b := range []*batch{&s.leaving, &s.referring} {
				if err == nil {
					err = b.flush()
				}
			}
			return err
		})
	}
	err := run()
	if pgpool.NeedsPath(err) {
		err = k.v.usualPath(ctx, run)
	}
	if err != nil && !errors.Is(err, errFound) {
		return nil, fmt.Errorf("%w: %s: %w", ErrKeys, key, err)
	}
	return s.found, nil
}

// batch collects distinct values for do.
type batch struct {
	values []string
	has    map[string]bool
	do     func([]string) error

	anyBytes bool // a value need not be UTF-8
}

// add passes over an empty value, and over one that a damaged page has garbled.
func (b *batch) add(value string) error {
	if value == "" || b.has[value] || !b.anyBytes && !utf8.ValidString(value) {
		return nil
	}
	if b.has == nil {
		b.has = map[string]bool{}
	}
	if b.has[value], b.values = true, append(b.values, value); len(b.values) < valuesPerBatch {
		return nil
	}
	return b.flush()
}

func (b *batch) flush() error {
	values := b.values
	if b.values, b.has = nil, nil; len(values) == 0 {
		return nil
	}
	return b.do(values)
}

// changed gives the values that a repair adds to some node's children, or takes from some node's parents. complete: all nodes could tell.
func (s *search) changed(ctx context.Context, tables []string, of side, each func(value string) error) (complete bool, _ error) {
	complete = true
	for _, name := range tables {
		if s.choices[name] == nil {
			continue
		}
		t := s.table(name, s.key, of)
		where, all, err := s.differing(ctx, t)
		if complete = complete && all; err == nil && where != "" {
			err = s.scan(ctx, t, "0", s.key.value(of), where, func(g versions) (err error) {
				for _, value := range g.changed(of) {
					if err == nil {
						err = each(value)
					}
				}
				return err
			})
		}
		if err != nil {
			return false, err
		}
	}
	return complete, nil
}

func (s *search) allChildren(ctx context.Context) error {
	return s.children(ctx, "0", "", func(_ int, value string) error { return s.referring.add(value) })
}

func (s *search) findChildren(ctx context.Context, parents []string) error {
	return s.children(ctx, "w.n", s.key.matching(asChild, parents), func(_ int, value string) error { return s.referring.add(value) })
}

// children gives the values of those that stand, among the rows that rest selects.
func (s *search) children(ctx context.Context, item, rest string, each func(item int, value string) error) error {
	for _, name := range s.key.Children {
		err := s.scan(ctx, s.table(name, s.key, asChild), item, s.key.value(asChild), rest, func(g versions) (err error) {
			for _, value := range g.standing {
				if err == nil {
					err = each(g.item, value)
				}
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// findOrphans reads the children once more, after the parents: a client may have deleted both since the children were read.
func (s *search) findOrphans(ctx context.Context, values []string) error {
	standing, holders, join := make([][]string, len(values)), make([][]int, len(values)), s.key.matching(asParent, values)
	for _, name := range s.key.Parents {
		err := s.scan(ctx, s.table(name, s.key, asParent), "w.n", s.key.value(asParent), join, func(g versions) error {
			standing[g.item] = slices.Compact(append(standing[g.item], g.standing...))
			holders[g.item] = append(holders[g.item], g.holders()...)
			return nil
		})
		if errors.Is(err, errUnreadable) { // any parent may be there
			return nil
		} else if err != nil {
			return err
		}
	}
	var suspects, parents []string
	var held [][]int
	for i, value := range values {
		if (len(standing[i]) == 0 || s.key.Temporal) && (!s.tolerant || len(holders[i]) > 0) {
			suspects, held = append(suspects, value), append(held, holders[i])
			parents = append(parents, "["+strings.Join(standing[i], ",")+"]")
		}
	}
	if len(suspects) == 0 {
		return nil
	}
	b := &Breach{Key: s.key}
	join = fmt.Sprintf("JOIN %s ON w.v = %s", listed("w", suspects), s.key.value(asChild))
	if s.key.Temporal {
		join += s.key.uncovered(parents)
	}
	err := s.children(ctx, "w.n", join, func(item int, value string) error {
		if example := s.key.show(value); len(b.Examples) < shownOrphans && !slices.Contains(b.Examples, example) {
			b.Examples = append(b.Examples, example)
		}
		b.Holders = slices.Compact(slices.Sorted(slices.Values(append(b.Holders, held[item]...))))
		return nil
	})
	if err != nil || len(b.Examples) == 0 {
		return err
	}
	s.found = b
	return errFound
}

// side is one of the two tables of a key.
type side bool

const asChild, asParent side = false, true

// of gives the name and the type of one of the columns.
func (c keyColumn) of(s side) (name, typ string) {
	if s == asParent {
		return c.Parent, c.ParentType
	}
	return c.Child, c.ChildType
}

// value is the expression of a row's value; empty if its NULLs exempt it from the key.
func (k *ForeignKey) value(of side) string {
	var columns, texts []string
	for _, c := range k.Columns {
		name, typ := c.of(of)
		columns, texts = append(columns, "t."+name), append(texts, fmt.Sprintf(`CASE num_nulls(t.%s) WHEN 0 THEN concat(t.%[1]s::%s) END COLLATE "C"`, name, typ))
	}
	exempting := 1
	if k.Full && of == asChild {
		exempting = len(columns)
	}
	return fmt.Sprintf(`CASE WHEN num_nulls(%s) < %d THEN to_json(ARRAY[%s])::text ELSE '' END COLLATE "C"`,
		strings.Join(columns, ", "), exempting, strings.Join(texts, ", "))
}

// matching joins the rows of one side to values of the other. It reads no value as the type of the other side's user, whose code that could run.
func (k *ForeignKey) matching(of side, values []string) string {
	equal := make([]string, len(k.Columns))
	for i, c := range k.Columns {
		name, own := c.of(of)
		_, theirs := c.of(!of)
		if c.Polymorphic {
			theirs = own
		}
		left, right := fmt.Sprintf("t.%s::%s", name, own), parsed(fmt.Sprintf("w.v::json ->> %d", i), theirs)
		if of == asChild {
			left, right = right, left
		}
		equal[i] = left + " " + c.Operator + " " + right + c.Collate
	}
	return "JOIN " + listed("w", values) + " ON " + strings.Join(equal, " AND ")
}

// uncovered keeps the children w whose period their parents do not cover. parents has a JSON array of values for each.
func (k *ForeignKey) uncovered(parents []string) string {
	period := k.Columns[len(k.Columns)-1]
	return fmt.Sprintf(" JOIN %s ON p.n = w.n WHERE (t.%s::%s <@ (SELECT range_agg(%s) FROM json_array_elements(p.v::json) one)) IS NOT TRUE",
		listed("p", parents), period.Child, period.ChildType, parsed("one ->> -1", period.ChildType))
}

// parsed reads the expression text as a type, by that type's input function. A user's type may have a cast from text that does something else.
func parsed(text, typ string) string {
	if strings.HasPrefix(typ, "pg_catalog.") {
		return "(" + text + ")::" + typ
	}
	return "(SELECT x FROM json_to_record(json_build_object('x', " + text + ")) r (x " + typ + "))"
}

// listed is a FROM item of the values v, with their indexes n.
func listed(alias string, values []string) string {
	quoted := make([]string, len(values))
	for i, value := range values {
		quoted[i] = mtm.QuoteLiteral(value)
	}
	return "(SELECT v, n - 1 FROM unnest(ARRAY[" + strings.Join(quoted, ", ") + "]::text[]) WITH ORDINALITY u (v, n)) " + alias + " (v, n)"
}

func (k *ForeignKey) show(value string) string {
	var names, texts []string
	for _, c := range k.Columns {
		names, texts = append(names, c.Parent), append(texts, "null")
	}
	_ = anybytes.Unmarshal([]byte(value), &texts) // to_json has written it; a null leaves its element as it is
	return fmt.Sprintf("(%s) = (%.*s)", strings.Join(names, ", "), shownText, strings.Join(texts, ", "))
}
