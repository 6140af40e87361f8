package advise

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"mtm/internal/text/units"
	"mtm/sql/obstacle"
	"mtm/sql/schema"
)

//go:embed catalog.sql
var catalogSQL string

// These kinds of catalog.sql are no findings.
const (
	otherLanguage Kind = "unread" // a routine that the lexer is not for
	relationName  Kind = "relation"
	columnOfOIDs  Kind = "oid-column"
)

// places has the kinds by which catalog.sql says where a text runs.
var places = map[Kind]place{"": 0, "routine": routine, "no-ddl": noDDL, "login": atLogin, "default": inDefault}

// A schema mtm without this function is a user's. Since the query names mtm, the gateway hides nothing from it.
// Clients are taken to share mtmd's role if initdb made it, or if it owns one of their tables.
const mtmdRoleSQL = `SELECT pg_get_userbyid(nspowner),
		nspowner = 10 OR EXISTS (SELECT FROM pg_class WHERE relowner = nspowner AND relnamespace <> n.oid AND relkind IN ('r', 'p'))
	FROM pg_namespace n WHERE nspname = 'mtm' AND EXISTS (SELECT FROM pg_proc WHERE pronamespace = n.oid AND proname = 'outcome')`

// readNode finds out whether the database is replicated, and by which role.
func (s *survey) readNode(ctx context.Context, tx pgx.Tx) error {
	var shared bool
	err := tx.QueryRow(ctx, mtmdRoleSQL).Scan(&s.mtmdRole, &shared)
	if errors.Is(err, pgx.ErrNoRows) {
		return nil
	}
	s.mtmd = mtmdAlone
	if shared {
		s.mtmd = sharedRole
	}
	return err
}

func (s *survey) readCatalog(ctx context.Context, tx pgx.Tx) error {
	var kind Kind
	var object, text, name string
	var ofExtension bool
	rows, _ := tx.Query(ctx, catalogSQL, s.onNode()) // ForEachRow returns the error
	_, err := pgx.ForEachRow(rows, []any{&kind, &object, &text, &name, &ofExtension}, func() error {
		s.routines[name] = s.routines[name] || name != "" && !ofExtension
		switch where, isText := places[kind]; {
		case isText:
			statements, ok := storedStatements(text, where)
			s.sources = append(s.sources, &source{object: object, statements: statements, whole: ok, name: name, ofExtension: ofExtension})
		case kind == otherLanguage:
			s.sources = append(s.sources, &source{object: object, name: name, ofExtension: ofExtension})
		case kind == relationName:
			s.tables.permanent[object] = true
		case kind == columnOfOIDs:
			s.oidColumns = append(s.oidColumns, oidColumn{object, text})
		default:
			s.add(kind, object)
		}
		return nil
	})
	return err
}

func (s *survey) readObstacles(ctx context.Context, tx pgx.Tx) error {
	found, err := obstacle.Read(ctx, tx, s.onNode())
	s.addObstacles(found)
	return err
}

func (s *survey) addObstacles(found []obstacle.Object) {
	names := map[obstacle.Kind][]string{}
	for _, o := range found {
		names[o.Kind] = append(names[o.Kind], o.Name)
		if s.add(Kind(o.Kind), o.Type+" "+o.Name); o.Kind == obstacle.RemoteWrite {
			s.add(unpreparable, o.Type+" "+o.Name)
		}
	}
	if roles := names[obstacle.UnreadServerState]; roles != nil {
		s.gap(WorkersHidden, "background workers and preloaded libraries", "connect as a member of "+strings.Join(roles, " and "))
	}
	if unread := names[obstacle.UnreadSequence]; unread != nil {
		s.gap(SequencesHidden, "the position of "+units.Count(len(unread), "sequence")+", such as "+unread[0], "grant SELECT on them, or repeat when none is locked")
	}
}

func (s *survey) readOIDDependent(ctx context.Context, tx pgx.Tx) error {
	definitions, err := schema.OIDDependent(ctx, tx.Conn())
	for _, d := range definitions {
		s.add(OIDDependent, d)
	}
	return err
}

// readServerIsolation reads the default that applies where catalog.sql finds none for the database or the role.
func (s *survey) readServerIsolation(ctx context.Context, tx pgx.Tx) error {
	var level, source string
	err := tx.QueryRow(ctx, "SELECT reset_val, source FROM pg_settings WHERE name = 'default_transaction_isolation'").Scan(&level, &source)
	if err != nil {
		return err
	}
	switch source {
	case "database", "global": // the server's applies to nobody here
	case "user", "database user", "client", "session":
		s.gap(ServerIsolationHidden, fmt.Sprintf("the server's default_transaction_isolation, which a %s setting overrides", source), "connect without that setting")
	default:
		if level == "serializable" {
			s.add(Serializable, "default_transaction_isolation of the server")
		}
	}
	return nil
}
