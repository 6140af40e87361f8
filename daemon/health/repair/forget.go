package repair

import (
	"os"
	"path/filepath"
)

// ForgetIncidents removes the record of incidents from dataDir, when the copy that they concern is gone. No daemon may be running.
func ForgetIncidents(dataDir string) error {
	return os.RemoveAll(filepath.Join(dataDir, incidentsFile))
}
