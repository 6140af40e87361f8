package scenario

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"mtm/internal/network/cert"
	"mtm/testcluster"
)

// These common faults come from what nobody has looked after.

var upkeepSite = site{name: "upkeep", options: testcluster.Options{Settings: []string{"archive_mode=on", "archive_command=test ! -e unmounted"}}, faults: []commonFault{
	{name: "dropped slots", inject: dropSlots},
	{name: "lost slots and a forgotten prepared transaction", inject: loseSlotsBehindPrepared, quick: true},
	{name: "hung synchronous standbys", inject: hangStandbys, quick: true},
	{name: "failing archives", trace: "archive command failed", inject: failArchives},
	{name: "expired certificates of nodes", inject: expireCertificates("node-1", "node-2", "node-3")},
	{name: "expired certificates", inject: expireCertificates("node-1", "node-2", "node-3", "admin")},
}}

func alterSystem(t *testing.T, n *testcluster.Node, change string) {
	t.Helper()
	execAll(t, n.ConnectPg(), "ALTER SYSTEM "+change, "SELECT pg_reload_conf()")
}

func dropSlots(in *incident) {
	onEachNode((*testcluster.Node).KillMtmd)(in)
	for _, n := range in.c.Nodes() {
		pg := n.ConnectPg()
		await(in.t, in.c, "the end of the walsender", func() error {
			_, err := pg.Exec(in.t.Context(), "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots")
			return err
		})
		n.StartMtmd()
	}
}

// loseSlotsBehindPrepared lets a prepared transaction hold the slots back until PostgreSQL invalidates them.
func loseSlotsBehindPrepared(in *incident) {
	db := in.c.Node(1).Connect()
	execAll(in.t, db, "SET ROLE app", "BEGIN")
	id := one[string](in.t, db, "INSERT INTO orders (node) VALUES (1) RETURNING id::text")
	execSQL(in.t, db, "PREPARE TRANSACTION 'forgotten'")
	in.book.acknowledge(id)                        // the operator commits it
	onEachNode((*testcluster.Node).FreezeMtmd)(in) // or the first node would be excluded before the last has lost its slot
	for _, n := range in.c.Nodes() {
		alterSystem(in.t, n, "SET max_slot_wal_keep_size = 0")
		pg := n.ConnectPg()
		await(in.t, in.c, "the loss of the slot", func() error {
			execAll(in.t, pg, "SELECT pg_switch_wal()", "CHECKPOINT")
			if !one[bool](in.t, pg, "SELECT bool_and(wal_status = 'lost') FROM pg_replication_slots") {
				return errors.New("it is valid")
			}
			return nil
		})
		alterSystem(in.t, n, "RESET max_slot_wal_keep_size")
	}
	onEachNode((*testcluster.Node).ThawMtmd)(in)
}

// hangStandbys gives each PostgreSQL a synchronous standby, and stops the process that feeds it.
func hangStandbys(in *incident) {
	senders := map[*pgx.Conn]int{}
	for _, n := range in.c.Nodes() {
		spare, err := in.c.Dev().Spare(in.t.Context(), n.ID)
		require.NoError(in.t, err)
		require.NoError(in.t, spare.Start(in.t.Context()))
		in.t.Cleanup(func() { assert.NoError(in.t, spare.Stop(context.Background())) })
		pg, name, sender := n.ConnectPg(), "", 0
		await(in.t, in.c, "the standby", func() error {
			return pg.QueryRow(in.t.Context(), "SELECT application_name, pid FROM pg_stat_replication WHERE application_name ~ '^spare'").Scan(&name, &sender)
		})
		alterSystem(in.t, n, fmt.Sprintf("SET synchronous_standby_names = '%s'", name))
		awaitRows(in.t, in.c, pg, "SELECT application_name FROM pg_stat_replication WHERE sync_state = 'sync'", name)
		senders[pg] = sender
	}
	for pg, sender := range senders {
		freezeWhenIdle(in.t, in.c, pg, sender)
	}
}

// failArchives makes archive_command fail, as if since ten minutes.
func failArchives(in *incident) {
	for _, n := range in.c.Nodes() {
		remove, pg := setFlag(in.t, n, "unmounted"), n.ConnectPg()
		segment := one[string](in.t, pg, "SELECT pg_walfile_name(pg_switch_wal() - 1)")
		await(in.t, in.c, "a segment for the archiver", func() error {
			then := time.Now().Add(-10 * time.Minute)
			return os.Chtimes(filepath.Join(n.Info().PgData, "pg_wal", "archive_status", segment+".ready"), then, then)
		})
		in.mends[n.ID] = func() {
			remove()
			execSQL(in.t, pg, "SELECT pg_switch_wal()") // wakes the archiver, which would try again after a minute
		}
	}
}

func certDirOf(c *testcluster.Cluster) string { return filepath.Join(c.Dev().Dir(), "certs") }

// copyCertificates gives the operator a directory that no mtmd reads.
func copyCertificates(t *testing.T, c *testcluster.Cluster) string {
	dir := filepath.Join(c.Dev().Dir(), "operator")
	if _, err := os.Stat(dir); err != nil {
		require.NoError(t, os.CopyFS(dir, os.DirFS(certDirOf(c))))
	}
	return dir
}

// expireCertificates also breaks the links, because open connections outlive a certificate.
func expireCertificates(names ...string) func(*incident) {
	return func(in *incident) {
		ca, err := tls.LoadX509KeyPair(filepath.Join(in.certs, "ca.crt"), filepath.Join(in.certs, "ca.key"))
		require.NoError(in.t, err)
		for _, name := range names {
			files := cert.In(in.certs, name)
			pair, err := tls.LoadX509KeyPair(files.Cert, files.Key)
			require.NoError(in.t, err)
			pair.Leaf.NotAfter = time.Now().Add(-time.Minute)
			der, err := x509.CreateCertificate(rand.Reader, pair.Leaf, ca.Leaf, pair.Leaf.PublicKey, ca.PrivateKey)
			require.NoError(in.t, err)
			for _, dir := range []string{in.certs, certDirOf(in.c)} {
				require.NoError(in.t, os.WriteFile(cert.In(dir, name).Cert, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o600))
			}
		}
		for _, a := range in.c.Dev().IDs() {
			for b := 1; b < a; b++ {
				require.NoError(in.t, in.c.Dev().Reset(in.t.Context(), fmt.Sprintf("%d-%d", b, a)))
			}
		}
	}
}
