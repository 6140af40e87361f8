package programs

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// Two directors share a catalog, a client and a pool. Each request adds a file to one directory and backs that up, so concurrent jobs
// lock the tables of paths and of file names, and enter the same new names. All names are in Latin-1.
func TestBacula(t *testing.T) {
	testcluster.Long(t)
	shared := &backups{source: t.TempDir()}
	trial{Program: Bacula, start: func(d *daemons) instance { return startBacula(d, shared) }, requests: 3}.run(t)
}

var baculaConfiguration = map[string]string{
	"dir.conf": `
Director { Name = director{node}; DirAddress = 127.0.0.1; DirPort = {dirport}; Password = test; Messages = log; QueryFile = /dev/null
	WorkingDirectory = "{work}"; PidDirectory = "{work}"; MaximumConcurrentJobs = 20 }
Catalog { Name = catalog; DB Address = {dbhost}; DB Port = {dbport}; DB Name = {db}; User = {db}; Password = "" }
Messages { Name = log; stdout = all, !info; catalog = all }
Client { Name = client; Address = 127.0.0.1; FDPort = {fdport}; Password = test; Catalog = catalog; MaximumConcurrentJobs = 20 }
Storage { Name = storage{node}; Address = 127.0.0.1; SDPort = {sdport}; Password = test; Device = disk; MediaType = disk{node}
	MaximumConcurrentJobs = 20 }
Pool { Name = pool; PoolType = Backup }
FileSet { Name = files; Include { File = "{source}" } }
JobDefs { Name = common; Client = client; FileSet = files; Storage = storage{node}; Pool = pool; Messages = log; MaximumConcurrentJobs = 20 }
Job { Name = backup{node}; JobDefs = common; Type = Backup; Level = Full }
Job { Name = restore{node}; JobDefs = common; Type = Restore }
`,
	"sd.conf": `
Storage { Name = storage{node}; SDAddress = 127.0.0.1; SDPort = {sdport}; WorkingDirectory = "{work}"; PidDirectory = "{work}"
	MaximumConcurrentJobs = 20 }
Director { Name = director{node}; Password = test }
Device { Name = disk; MediaType = disk{node}; ArchiveDevice = "{dir}"; LabelMedia = yes; RandomAccess = yes; AutomaticMount = yes; RemovableMedia = no }
Messages { Name = log; director = director{node} = all }
`,
	"fd.conf": `
FileDaemon { Name = client; FDAddress = 127.0.0.1; FDPort = {fdport}; WorkingDirectory = "{work}"; PidDirectory = "{work}"; MaximumConcurrentJobs = 20 }
Director { Name = director{node}; Password = test }
Messages { Name = log; director = director{node} = all }
`,
	"console.conf": `Director { Name = director{node}; Address = 127.0.0.1; DirPort = {dirport}; Password = test }
`,
}

// backups is what the directors have in common.
type backups struct {
	source string
	jobs   sync.Map        // the ID of each request's job
	latest [2]atomic.Int64 // a request that the director of each node has served
}

type bacula struct {
	*daemons
	*backups
}

func startBacula(d *daemons, shared *backups) instance {
	b := bacula{d, shared}
	values := []string{"{dirport}", d.freePort(), "{sdport}", d.freePort(), "{fdport}", d.freePort(), "{work}", d.t.TempDir(), "{source}", b.source}
	for file, text := range baculaConfiguration {
		d.configure(file, text, values...)
	}
	for _, daemon := range []string{"sd", "fd", "dir"} {
		d.launch(d.files("usr/sbin/bacula-"+daemon), "-f", "-c", filepath.Join(d.dir, daemon+".conf"))
	}
	volume := fmt.Sprint("volume", d.node)
	await(d.t, "Bacula", func(ctx context.Context) error {
		_, err := b.console(ctx, "Daemon started(?s:.*)Daemon started", "status storage", "status client")
		return err
	})
	if _, err := os.Stat(filepath.Join(d.dir, volume)); err != nil {
		_, err := b.console(d.t.Context(), "successfully created", "label pool=pool volume="+volume)
		require.NoError(d.t, err)
	}
	return b
}

// console runs commands in bconsole, whose output must match a pattern, and returns the pattern's last group.
func (b bacula) console(ctx context.Context, pattern string, commands ...string) (string, error) {
	cmd := b.command(ctx, b.files("usr/sbin/bconsole"), "-c", filepath.Join(b.dir, "console.conf"))
	cmd.Stdin = strings.NewReader(strings.Join(commands, "\n") + "\n")
	out, err := output(cmd)
	if err != nil {
		return "", err
	}
	match := regexp.MustCompile(pattern).FindSubmatch(out)
	if match == nil {
		return "", fmt.Errorf("bconsole %q: no %q in:\n%s", commands, pattern, tail(out))
	}
	return string(match[len(match)-1]), nil
}

// runJob returns the ID of a job that has succeeded.
func (b bacula) runJob(ctx context.Context, command string) (string, error) {
	id, err := b.console(ctx, `Job queued. JobId=(\d+)`, command)
	if err != nil {
		return "", err
	}
	_, err = b.console(ctx, `JobStatus=OK \(T\)`, "wait jobid="+id)
	return id, err
}

func (bacula) prepare(*testing.T) {}

func (b bacula) fileOf(n int) string { return filepath.Join(b.source, fmt.Sprintf("caf\xe9-%d", n)) }

func (b bacula) write(ctx context.Context, n int) error {
	if err := os.WriteFile(b.fileOf(n), fmt.Append(nil, "request ", n), 0o600); err != nil {
		return err
	}
	id, err := b.runJob(ctx, fmt.Sprintf("run job=backup%d yes", b.node))
	if err == nil {
		b.jobs.Store(n, id)
		b.latest[b.node-1].Store(int64(n))
	}
	return err
}

// check lists the files of each job, and restores the last job of this director.
func (b bacula) check(t *testing.T, acknowledged []int) {
	for _, n := range acknowledged {
		id, _ := b.jobs.Load(n)
		listing, err := b.console(t.Context(), "(?s).*", fmt.Sprint("list files jobid=", id))
		require.NoError(t, err)
		require.Contains(t, listing, b.fileOf(n)+" ")
	}
	restored, target := int(b.latest[b.node-1].Load()), t.TempDir()
	own, _ := b.jobs.Load(restored)
	_, err := b.runJob(t.Context(), fmt.Sprintf("restore jobid=%s client=client where=%s all done yes", own, target))
	require.NoError(t, err)
	content, err := os.ReadFile(filepath.Join(target, b.fileOf(restored)))
	require.NoError(t, err)
	require.Equal(t, fmt.Sprint("request ", restored), string(content))
}
