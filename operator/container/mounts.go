package container

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// mountPoints are the directories of the container at which something is mounted.
type mountPoints []string

func readMounts() (mountPoints, error) {
	text, err := os.ReadFile("/proc/self/mountinfo")
	return parseMounts(string(text)), err
}

func parseMounts(mountinfo string) (points mountPoints) {
	const pointField = 4
	unescape := strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`).Replace
	for line := range strings.Lines(mountinfo) {
		if fields := strings.Split(line, " "); len(fields) > pointField {
			points = append(points, unescape(fields[pointField]))
		}
	}
	return points
}

// holding is the mount that path lies in. It is empty for the container's own file system, which is deleted with the container.
func (m mountPoints) holding(path string) string {
	for dir := path; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if slices.Contains(m, dir) {
			return dir
		}
	}
	return ""
}
