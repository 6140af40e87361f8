package main

import (
	"fmt"
	"io/fs"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
)

const module = "mtm"

var testFunction = regexp.MustCompile(`(?m)^func ((?:Test|Fuzz)\w*)\(\w+ \*testing\.[TF]\)`)

// complete fails if a test that the source declares, or a subtest that was skipped, neither passed nor failed anywhere.
func complete(results []result, source fs.FS) error {
	missing, err := declared(source)
	if err != nil {
		return err
	}
	for _, r := range results {
		if r.Test != "" && r.outcome == skipped {
			missing[r.name] = "skipped"
			if len(r.output) > 0 {
				missing[r.name] += ": " + strings.TrimSpace(r.output[len(r.output)-1])
			}
		}
	}
	for _, r := range results {
		if r.outcome != skipped {
			delete(missing, r.name)
		}
	}
	if len(missing) == 0 {
		return nil
	}
	names := slices.SortedFunc(maps.Keys(missing), func(a, b name) int { return strings.Compare(a.String(), b.String()) })
	var b strings.Builder
	for _, n := range names[:min(len(names), failuresShown)] {
		fmt.Fprintf(&b, "\n%s: %.*s", n, lineWidth, missing[n])
	}
	return fmt.Errorf("%d tests ran nowhere:%s", len(names), &b)
}

// declared finds the tests of the module, whatever their build constraints. The value says why one is missing until more is known.
func declared(source fs.FS) (map[name]string, error) {
	tests := map[name]string{}
	err := fs.WalkDir(source, ".", func(file string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && file != "." && (entry.Name() == "testdata" || strings.HasPrefix(entry.Name(), ".")):
			return fs.SkipDir
		case !strings.HasSuffix(file, "_test.go"):
			return nil
		}
		text, err := fs.ReadFile(source, file)
		for _, match := range testFunction.FindAllSubmatch(text, -1) {
			tests[name{path.Join(module, path.Dir(file)), string(match[1])}] = "no step started it"
		}
		return err
	})
	return tests, err
}
