package pgconf

import (
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// Surroundings is what a database takes from its machine, and may compute other results with. The key names the thing, such as "the version
// of collation de-x-icu". Two servers are compared only in the things that both have.
type Surroundings map[string]string

// ZoneRules is the key of the time zones.
const ZoneRules = "the rules of time zones"

// CollationInUse is the condition that a row of pg_collation has a version, and is used. It reads pg_depend by its index on what is referenced.
// PostgreSQL records no dependency on its built-in collations, so for the one of ICU among them, "unicode", it reads pg_index.
const CollationInUse = `collversion IS NOT NULL AND (oid IN (SELECT refobjid FROM pg_depend WHERE refclassid = 'pg_collation'::regclass)
	OR oid < 10000 AND collprovider = 'i' AND EXISTS (SELECT FROM pg_index WHERE pg_collation.oid = ANY (indcollation)))`

// surroundingsSQL reads the extensions' control files.
// The extensions that come with PostgreSQL have other versions in each major version.
const surroundingsSQL = `SELECT coalesce(json_object_agg(thing, value), '{}') FROM (
	SELECT format('extension %I of PostgreSQL %s', extname, current_setting('server_version_num')::int / 10000),
		format('version %s, with the files of %s', extversion, coalesce(default_version, 'none'))
	FROM pg_extension LEFT JOIN pg_available_extensions ON name = extname
	UNION ALL SELECT 'the version of collation ' || oid::regcollation, coalesce(pg_collation_actual_version(oid), 'none') FROM pg_collation
	WHERE ` + CollationInUse + `) things (thing, value)`

// zoneFilesSQL has the directories with the zones of places, in the time zone database that the server was built to use.
const zoneFilesSQL = `WITH areas AS (
	SELECT concat_ws('/', coalesce((SELECT substring(setting FROM '--with-system-tzdata=([^'']+)') FROM pg_config WHERE name = 'CONFIGURE'),
		(SELECT setting || '/timezone' FROM pg_config WHERE name = 'SHAREDIR')), area) AS dir
	FROM unnest('{Africa,America,America/Argentina,America/Indiana,America/Kentucky,America/North_Dakota,Antarctica,Asia,Atlantic,Australia,Europe,Indian,Pacific}'::text[]) area) `

const (
	// ZoneVersionSQL gives a text that changes when the server is restarted, or a package replaces files of time zones.
	ZoneVersionSQL = zoneFilesSQL + `SELECT concat(pg_postmaster_start_time(), max((pg_stat_file(dir, true)).change)) FROM areas`
	zonesSQL       = zoneFilesSQL + `SELECT ARRAY(SELECT pg_read_binary_file(path) FROM areas, pg_ls_dir(dir, true, false) file, concat(dir, '/', file) path
		WHERE NOT (pg_stat_file(path, true)).isdir)`
)

// ReadSurroundings reads all but the time zones.
func ReadSurroundings(ctx context.Context, q Querier) (s Surroundings, err error) {
	if err := q.QueryRow(ctx, surroundingsSQL).Scan(&s); err != nil {
		return nil, fmt.Errorf("read the versions of extensions and collations: %w", err)
	}
	return s, nil
}

// ReadZoneRules gives a digest of the offsets of all time zones from 1970 to 2037, in a superuser's session. The digest depends neither on
// the format of the files nor on the aliases of zones. It is empty if the files are not found.
func ReadZoneRules(ctx context.Context, q Querier) (string, error) {
	var files [][]byte
	if err := q.QueryRow(ctx, zonesSQL).Scan(&files); err != nil {
		return "", fmt.Errorf("read the server's time zones: %w", err)
	}
	return digestOfZones(files), nil
}

func digestOfZones(files [][]byte) string {
	rules := map[string]bool{}
	for _, file := range files {
		if zone, err := time.LoadLocationFromTZData("", file); err == nil {
			rules[offsetsOf(zone)] = true
		}
	}
	if len(rules) == 0 {
		return ""
	}
	return fmt.Sprintf("%.4x", sha256.Sum256([]byte(strings.Join(slices.Sorted(maps.Keys(rules)), "\n"))))
}

// offsetsOf lists the moments at which a zone changes its offset, each with the new offset.
func offsetsOf(zone *time.Location) string {
	var list []byte
	last := -1
	for at := time.Unix(0, 0).In(zone); at.Year() < 2038; {
		if _, offset := at.Zone(); offset != last {
			list, last = fmt.Appendf(list, "%d %d ", at.Unix(), offset), offset
		}
		_, end := at.ZoneBounds()
		if end.IsZero() {
			break
		}
		if !end.After(at) { // the rule at the end of a file is applied year by year, and leaves out the last day of a leap year
			end = at.Add(24 * time.Hour)
		}
		at = end
	}
	return string(list)
}

// FixSurroundings says what to do when servers differ in that thing.
func FixSurroundings(thing string) string {
	switch {
	case thing == ZoneRules:
		return "Install the same release of the package tzdata on all nodes, and restart PostgreSQL."
	case strings.HasPrefix(thing, "extension "):
		return "Install the same package of the extension on all nodes. If the installed versions differ, give a node a fresh copy with mtmctl reinit."
	}
	return "Use the same release of the operating system on all nodes: see \"Upgrade the operating system\" in the manual."
}

// CompareSurroundings lists the things in which servers differ, by name. On is empty for a server that lacks the thing.
func CompareSurroundings(servers []Surroundings) (all []Difference) {
	things := Surroundings{}
	for _, s := range servers {
		maps.Copy(things, s)
	}
	for _, thing := range slices.Sorted(maps.Keys(things)) {
		d := Difference{Name: thing}
		for _, s := range servers {
			d.On = append(d.On, s[thing])
		}
		if known := slices.DeleteFunc(slices.Clone(d.On), func(value string) bool { return value == "" }); len(slices.Compact(known)) > 1 {
			all = append(all, d)
		}
	}
	return all
}
