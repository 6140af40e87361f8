package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"
)

// slot is a place in a page for the section of the report that has that title. "Run" is what precedes the first.
var slot = regexp.MustCompile(`(?s)<!-- bench: (.*?) -->\n.*?<!-- end -->`)

// ofRelease is a row of an earlier release, which the page of today's product leaves out.
var ofRelease = regexp.MustCompile(`(?m)^\|.*\| ` + regexp.QuoteMeta(withoutTurnsName) + ` \|.*\n`)

// fillPage replaces the content of all slots, so that no figure of another run stays.
func fillPage(page, report string) (_ string, err error) {
	sections := map[string]string{}
	for s := range strings.SplitSeq("Run\n"+ofRelease.ReplaceAllString(report, ""), "\n### ") {
		title, body, _ := strings.Cut(s, "\n")
		sections[title] = strings.TrimSpace(body)
	}
	page = slot.ReplaceAllStringFunc(page, func(old string) string {
		title := slot.FindStringSubmatch(old)[1]
		if sections[title] == "" {
			err = fmt.Errorf("the run has no section %q: measure all required subjects", title)
		}
		return "<!-- bench: " + title + " -->\n" + sections[title] + "\n<!-- end -->"
	})
	return page, err
}

// measureForPage is measureSubjects, and then writes the page, unless a subject has failed or was disturbed.
func measureForPage(ctx context.Context, path string, chosen []subject, c choices, report io.Writer) error {
	if c.elections {
		return errors.New("-page takes no figures of a disturbed run: leave out -allow-elections")
	}
	var kept strings.Builder
	if err := measureSubjects(ctx, chosen, c, io.MultiWriter(report, &kept)); err != nil {
		return err
	}
	old, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	page, err := fillPage(string(old), kept.String())
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return os.WriteFile(path, []byte(page), 0o644)
}
