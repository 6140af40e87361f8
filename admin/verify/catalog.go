package verify

import (
	"context"
	"crypto/sha256"
	_ "embed"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"mtm/admin/definitions"
	"mtm/internal/pg/globals"
)

//go:embed catalog.sql
var catalogSQL string

//go:embed objects.sql
var objectsTemplate string

var objectsSQL = strings.NewReplacer(":facts", globals.PublicFactsSQL, ":merged", globals.Merged("facts"), ":granted", globals.HasGrantor,
	":privileges", definitions.PrivilegesSQL("false")).Replace(objectsTemplate)

// maxDefinitions bounds what is listed of definitions, and the memory that following them needs.
const maxDefinitions = 10000

// maxShown is how many bytes of a definition are kept, to show them if the nodes differ.
const maxShown = 64 << 10

// boundedCatalogSQL has the server replace a definition of over 4 MB by its beginning and its hash. A comment alone may have a gigabyte.
var boundedCatalogSQL = `SELECT kind, name, CASE WHEN octet_length(body) <= 4 << 20 THEN body
	ELSE left(body, 200) || '... (SHA-256 ' || encode(sha256(textsend(body)), 'hex') || ')' END
	FROM (` + objectsSQL + catalogSQL + ` OFFSET 0) AS d (kind, name, body)`

// definitions compares the definitions of all objects.
func (v *verifier) definitions(ctx context.Context) error {
	v.Progress("comparing definitions")
	exact, err := v.sameMajor(ctx)
	if err != nil {
		return err
	}
	if !exact {
		v.Progress("the servers have different major versions: deparsed expressions are not compared")
	}
	own, err := v.sameSchema(ctx)
	if err != nil {
		return err
	}
	addPasswords, err := v.passwords(ctx)
	if err != nil {
		return err
	}
	all := func(i int, _ []string) (map[string]reading, error) {
		read, err := v.readDefinitions(ctx, i, exact, own)
		if err == nil {
			err = addPasswords(i, read)
		}
		return read, err
	}
	first := make([]map[string]reading, len(v.conns))
	if err := v.each(func(i int) (err error) { first[i], err = all(i, nil); return err }); err != nil {
		return err
	}
	now := time.Now()
	var open []*watched
	for key := range union(first) {
		if at := pick(first, key); !same(at) && len(open) < maxDefinitions {
			open = append(open, newWatched(key, at, now))
		}
	}
	different, undecided, err := v.settle(ctx, open, all)
	if err != nil {
		return err
	}
	var decided []Difference
	for _, w := range different {
		decided = append(decided, definition(w, false))
	}
	// Where a node lacks the membership or the privilege itself, another difference says so.
	decided = slices.DeleteFunc(decided, func(d Difference) bool { return d.OfGrantors() && slices.Contains(d.On, "") })
	if err := v.readAccess(ctx, decided, exact); err != nil {
		return fmt.Errorf("read the privileges: %w", err)
	}
	v.result.Definitions = append(v.result.Definitions, decided...)
	for _, w := range undecided {
		v.result.Definitions = append(v.result.Definitions, definition(w, true))
	}
	return nil
}

func definition(w *watched, undecided bool) Difference {
	kind, name, _ := strings.Cut(w.key, "\x00")
	d := w.difference(kind, undecided)
	d.Name = name
	return d
}

// readDefinitions reads them all; one that is dropped meanwhile may make the server fail: then it is read again.
func (v *verifier) readDefinitions(ctx context.Context, i int, exact, own bool) (map[string]reading, error) {
	for try := 1; ; try++ {
		all, err := v.readDefinitionsOnce(ctx, i, exact, own)
		if err == nil || try == maxPasses || !changedUnderway(err) {
			return all, err
		}
	}
}

func (v *verifier) readDefinitionsOnce(ctx context.Context, i int, exact, own bool) (map[string]reading, error) {
	local, err := v.localTables(ctx, i)
	if err != nil {
		return nil, err
	}
	rows, err := v.conns[i].Query(ctx, boundedCatalogSQL, exact, own)
	if err != nil {
		return nil, err
	}
	all := map[string]reading{}
	for name := range local {
		all["local table\x00"+name] = reading{version: "=", text: orExists("")}
	}
	namesakes := map[string][]reading{}
	var kind, name string
	var definition *string // NULL: of what is dropped just now
	_, err = pgx.ForEachRow(rows, []any{&kind, &name, &definition}, func() error {
		key, text := kind+"\x00"+name, ""
		if definition != nil {
			text = strings.TrimSpace(*definition)
		}
		read := readingOf(kind, text)
		if first, found := all[key]; !found {
			all[key] = read
		} else if namesakes[key] == nil {
			namesakes[key] = []reading{first, read}
		} else {
			namesakes[key] = append(namesakes[key], read)
		}
		return nil
	})
	for key, each := range namesakes {
		all[key] = joined(each)
	}
	return all, err
}

// readingOf has a hash of the definition as its version, so that no long text is kept.
func readingOf(kind, text string) reading {
	parts := slices.Values([]string{text})
	if printsExpressions[kind] {
		parts = asRestored(text)
	}
	hash := sha256.New()
	for part := range parts {
		hash.Write([]byte(part))
	}
	if len(text) > maxShown {
		text = strings.ToValidUTF8(text[:maxShown], "") + "…"
	}
	return reading{version: hex.EncodeToString(hash.Sum(nil)), text: orExists(text)}
}

// joined makes objects of one name, such as rules or operators, count as one that has all their definitions.
func joined(each []reading) reading {
	var versions, texts []string
	for _, r := range each {
		versions, texts = append(versions, r.version), append(texts, r.text)
	}
	slices.Sort(versions)
	slices.Sort(texts)
	return reading{version: strings.Join(versions, " "), text: strings.Join(texts, "; ")}
}

// orExists is what is printed of an object that has no more to it than its name.
func orExists(text string) string {
	if text == "" {
		return "exists"
	}
	return text
}

func (v *verifier) sameMajor(ctx context.Context) (bool, error) {
	majors := make([]int, len(v.conns))
	err := v.each(func(i int) error {
		return v.conns[i].QueryRow(ctx, `SELECT current_setting('server_version_num')::int / 10000`).Scan(&majors[i])
	})
	return slices.Max(majors) == slices.Min(majors), err
}

// union is the keys that any node has.
func union[T any](maps []map[string]T) map[string]bool {
	keys := map[string]bool{}
	for _, m := range maps {
		for key := range m {
			keys[key] = true
		}
	}
	return keys
}

// pick is what each node has under key.
func pick[T any](maps []map[string]T, key string) []T {
	at := make([]T, len(maps))
	for i, m := range maps {
		at[i] = m[key]
	}
	return at
}

func same(at []reading) bool {
	return !slices.ContainsFunc(at, func(r reading) bool { return r.version != at[0].version })
}
