package recipes

import (
	"bufio"
	"context"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"mtm/internal/testutil/testpg"
	"mtm/testcluster/devcluster"
)

// TestTutorial does what docs/tutorial.md tells its reader to do. It changes only the cluster's directory, and builds the programs without make.
func TestTutorial(t *testing.T) {
	t.Parallel()
	r := openTutorial(t)
	require.Equal(t, "make deps build\n", r.take("sh"))
	r.paste(r.take("sh"))
	require.Len(t, regexp.MustCompile(`(?m)^\d +online +postgres://\S+ +postgres://`).FindAllString(r.sh(r.take("sh")), -1), 3)
	r.shows(r.sh(r.take("sh")))

	a, b := r.psql("node 1"), r.psql("node 2")
	require.Equal(t, "BEGIN\nUPDATE 1\n", a.run(r.take("sql")))
	require.Equal(t, "UPDATE 2\n", b.run(r.take("sql")))
	b.send(r.take("sql"))
	r.await("SELECT FROM mtm.locks WHERE node = 2 AND locktype = 'tuple'")
	require.Equal(t, "COMMIT\n", a.run(r.take("sql")))
	require.Equal(t, "UPDATE 1\n", b.answer())
	a.quit()
	b.quit()
	r.shows(r.sh(r.take("sh")))

	killed, err := r.try(r.take("sh"))
	require.Error(t, err, "status ends with an error:\n%s", killed)
	require.Regexp(t, `(?ms)^INSERT 0 1$.*^1 +online [^\n]* 1,2 .*^2 +online [^\n]* 1,2 .*^3 +unreachable .*^mtmctl: a node cannot be reached`, killed)
	r.shows(r.sh(r.take("sh")))
	r.shows(r.sh(r.take("sh")))

	r.sh(r.take("sh"))
	require.NoDirExists(t, r.cluster)
	require.Empty(t, r.blocks, "blocks that have not run")
}

// tutorialReader is somebody who follows the tutorial.
type tutorialReader struct {
	t       *testing.T
	blocks  []codeBlock // those that are still to be read
	clone   string      // the working directory, with the programs in bin
	cluster string      // the cluster's directory
	pasted  string      // the commands with which each terminal begins
}

type codeBlock struct{ language, text string }

var anyBlock = regexp.MustCompile("(?ms)^```(\\w*)\n(.*?)^```")

func openTutorial(t *testing.T) *tutorialReader {
	if _, err := devcluster.FindPgBin(); err != nil {
		require.Empty(t, os.Getenv("CI"), err)
		t.Skip(err)
	}
	page, err := os.ReadFile("../../docs/tutorial.md")
	require.NoError(t, err)
	clone, err := os.MkdirTemp(testpg.MemoryDir(), "mtm-") // not t.TempDir: the user postgres must enter it
	require.NoError(t, err)
	r := &tutorialReader{t: t, clone: clone, cluster: filepath.Join(clone, "cluster")}
	t.Cleanup(func() {
		if c, err := devcluster.Open(r.cluster); err == nil { // the test has ended early
			assert.NoError(t, c.Destroy(context.Background()))
		}
		assert.NoError(t, os.RemoveAll(clone))
	})
	require.NoError(t, os.Chmod(clone, 0o755))
	bin, err := mtmctlDir()
	require.NoError(t, err)
	_, err = devcluster.BuildMtmd(t.Context()) // beside mtmctl
	require.NoError(t, err)
	require.NoError(t, os.Symlink(bin, filepath.Join(clone, "bin")))
	for _, match := range anyBlock.FindAllStringSubmatch(string(page), -1) {
		r.blocks = append(r.blocks, codeBlock{language: match[1], text: match[2]})
	}
	return r
}

// take gives the page's next block, which must be in that language.
func (r *tutorialReader) take(language string) string {
	r.t.Helper()
	require.NotEmpty(r.t, r.blocks, "the page has no further block")
	next := r.blocks[0]
	r.blocks = r.blocks[1:]
	require.Equal(r.t, language, next.language, next.text)
	return next.text
}

// paste makes block the beginning of every later terminal.
func (r *tutorialReader) paste(block string) {
	const dir = "/var/tmp/mtm-tutorial"
	require.Contains(r.t, block, dir)
	r.pasted = strings.ReplaceAll(block, dir, r.cluster)
}

// padding matches the blanks that psql leaves at the end of a line.
var padding = regexp.MustCompile(`(?m) +$`)

// shows requires the page's next block to be the last lines of out.
func (r *tutorialReader) shows(out string) {
	r.t.Helper()
	lines := func(text string) []string {
		return strings.Split(strings.TrimRight(padding.ReplaceAllString(text, ""), "\n"), "\n")
	}
	shown, got := lines(r.take("text")), lines(out)
	require.Equal(r.t, shown, got[max(0, len(got)-len(shown)):], out)
}

// terminal is a new shell that runs commands, for at most blockLimit.
func (r *tutorialReader) terminal(commands string) *exec.Cmd {
	ctx, cancel := context.WithTimeout(r.t.Context(), blockLimit)
	r.t.Cleanup(cancel)
	cmd := exec.CommandContext(ctx, "bash", "-eu", "-c", r.pasted+commands)
	cmd.Dir, cmd.WaitDelay = r.clone, time.Second
	cmd.Env = append(slices.DeleteFunc(cmd.Environ(), func(v string) bool { return strings.HasPrefix(v, "PG") }),
		"PATH="+filepath.Dir(testpg.Program("psql"))+":"+os.Getenv("PATH"), "PSQLRC="+os.DevNull)
	return cmd
}

// try runs commands, and gives standard output and error together.
func (r *tutorialReader) try(commands string) (string, error) {
	out, err := r.terminal(commands).CombinedOutput()
	r.t.Logf("$ %s%s", commands, out)
	return string(out), err
}

// sh runs commands that must succeed.
func (r *tutorialReader) sh(commands string) string {
	r.t.Helper()
	out, err := r.try(commands)
	require.NoError(r.t, err, commands)
	return out
}

// await waits until query finds a row on node 1.
func (r *tutorialReader) await(query string) {
	r.t.Helper()
	eventually(r.t, func(t *assert.CollectT) {
		out, err := r.terminal(`node 1 -Atc "SELECT EXISTS (` + query + `)"`).CombinedOutput()
		assert.NoError(t, err)
		assert.Equal(t, "t\n", string(out), query)
	})
}

// psqlSession is a terminal in which psql stays open.
type psqlSession struct {
	t   *testing.T
	cmd *exec.Cmd
	in  io.WriteCloser
	out *bufio.Reader
}

// endOfAnswer is printed after the statements of each send.
const endOfAnswer = "end-of-answer\n"

func (r *tutorialReader) psql(command string) *psqlSession {
	cmd := r.terminal(command + " 2>&1")
	in, err := cmd.StdinPipe()
	require.NoError(r.t, err)
	out, written, err := os.Pipe()
	require.NoError(r.t, err)
	r.t.Cleanup(func() {
		_, _ = in.Close(), out.Close() // ends psql, if the test has ended early
		_ = cmd.Wait()
	})
	cmd.Stdout = written
	require.NoError(r.t, cmd.Start())
	require.NoError(r.t, written.Close())
	require.NoError(r.t, out.SetReadDeadline(time.Now().Add(blockLimit))) // psql outlives a bash that the limit has killed
	return &psqlSession{t: r.t, cmd: cmd, in: in, out: bufio.NewReader(out)}
}

// send types statements, and does not wait for their answer.
func (s *psqlSession) send(statements string) {
	_, err := io.WriteString(s.in, statements+`\echo `+endOfAnswer)
	require.NoError(s.t, err)
}

// answer waits for all that psql prints for the last send.
func (s *psqlSession) answer() string {
	s.t.Helper()
	var all strings.Builder
	for {
		line, err := s.out.ReadString('\n')
		require.NoError(s.t, err, all.String()+line)
		if line == endOfAnswer {
			return all.String()
		}
		all.WriteString(line)
	}
}

func (s *psqlSession) run(statements string) string {
	s.t.Helper()
	s.send(statements)
	return s.answer()
}

func (s *psqlSession) quit() {
	_, err := io.WriteString(s.in, "\\q\n")
	require.NoError(s.t, err)
	require.NoError(s.t, s.cmd.Wait())
}
