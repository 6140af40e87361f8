package pgpool

import (
	"context"
	"errors"
	"sync"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// mtm's sessions exchange text as UTF-8, except with a database in SQL_ASCII. PostgreSQL converts nothing there, but would refuse the bytes
// that are not UTF-8. The encoding is part of the login, so that RESET returns to it.

const clientEncoding, sqlASCII = "client_encoding", "SQL_ASCII"

// unencoded has the databases, by host, port and name, that were in SQL_ASCII at the last login.
var unencoded sync.Map

var errOtherEncoding = errors.New("the database's encoding has changed")

// AnyBytes reports whether the texts of a session of mtm's own need not be UTF-8.
func AnyBytes(conn *pgconn.PgConn) bool { return conn.ParameterStatus(clientEncoding) == sqlASCII }

// inItsEncoding makes connect log in with the encoding that suits the database. That takes a second login when it first meets SQL_ASCII.
func inItsEncoding[C any](conf *pgconn.Config, connect func() (C, error)) func() (C, error) {
	database, after := address(conf)+"/"+conf.Database, conf.AfterConnect
	conf.AfterConnect = func(ctx context.Context, conn *pgconn.PgConn) error {
		is := conn.ParameterStatus("server_encoding") == sqlASCII
		if is != (conf.RuntimeParams[clientEncoding] == sqlASCII) {
			if unencoded.Delete(database); is {
				unencoded.Store(database, true)
			}
			return errOtherEncoding
		}
		return after(ctx, conn)
	}
	attempt := func() (C, error) {
		conf.RuntimeParams[clientEncoding] = login[clientEncoding]
		if _, is := unencoded.Load(database); is {
			conf.RuntimeParams[clientEncoding] = sqlASCII
		}
		return connect()
	}
	return func() (C, error) {
		c, err := attempt()
		if errors.Is(err, errOtherEncoding) {
			c, err = attempt()
		}
		if conn, is := any(c).(*pgx.Conn); is && err == nil {
			KeepBytes(conn)
		}
		return c, err
	}
}

// ReadForeign runs read, whose queries return text that sessions of other databases have written, such as their queries or shared catalogs.
// PostgreSQL takes that text to be in this database's encoding. If it cannot convert it, read runs again with raw set, and gets all text as
// it is stored. The queries must pass such text to no function that counts characters, such as left() or substring().
func ReadForeign(ctx context.Context, conn *pgx.Conn, read func(raw bool) error) error {
	const invalid, untranslatable = "22021", "22P05"
	err := read(false)
	if code := SQLState(err); code != invalid && code != untranslatable {
		return err
	}
	return pgx.BeginTxFunc(ctx, conn, pgx.TxOptions{BeginQuery: "BEGIN; SET LOCAL client_encoding = " + sqlASCII}, func(pgx.Tx) error { return read(true) })
}
