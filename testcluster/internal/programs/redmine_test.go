package programs

import (
	"context"
	"fmt"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// Each request adds a subtask to one issue. Redmine locks and renumbers the issue's tree, and updates the parent.
func TestRedmine(t *testing.T) {
	testcluster.Long(t)
	trial{Program: Redmine, administer: enableRedmineAPI, start: startRedmine, requests: 8}.run(t)
}

const redmineKey = "0123456789012345678901234567890123456789"

func enableRedmineAPI(t *testing.T, s *Site) {
	_, err := output(s.command(t.Context(), ruby, "bin/rails", "runner", `
		Setting.rest_api_enabled = '1'
		Setting.notified_events = []
		admin = User.find_by_login('admin')
		admin.update!(must_change_passwd: false)
		Token.create!(user: admin, action: 'api').update!(value: '`+redmineKey+`')`))
	require.NoError(t, err)
}

type redmine struct{ api }

func startRedmine(d *daemons) instance {
	r := redmine{api{d.freePort(), http.Header{"X-Redmine-Api-Key": {redmineKey}}}}
	d.launch("env", "RAILS_LOG_TO_STDOUT=1", ruby, "bin/rails", "server", "-u", "webrick", "-b", "127.0.0.1", "-p", r.port, "-P", "server"+r.port+".pid")
	await(d.t, "Redmine", func(ctx context.Context) error { return r.call(ctx, "GET", "/users/current.json", nil, nil) })
	return r
}

func (r redmine) prepare(t *testing.T) {
	require.NoError(t, r.call(t.Context(), "POST", "/projects.json", object{"project": object{"name": "Shared", "identifier": "shared"}}, nil))
	require.NoError(t, r.call(t.Context(), "POST", "/projects/shared/issues.json", object{"issue": object{"subject": "parent"}}, nil))
}

type redmineIssue struct {
	ID       int
	Subject  string
	Hours    float64 `json:"total_estimated_hours"`
	Children []redmineIssue
}

func (r redmine) parent(ctx context.Context) (int, error) {
	var found struct{ Issues []redmineIssue }
	if err := r.call(ctx, "GET", "/issues.json?subject=parent", nil, &found); err != nil {
		return 0, err
	}
	if len(found.Issues) != 1 {
		return 0, fmt.Errorf("%d issues are called parent", len(found.Issues))
	}
	return found.Issues[0].ID, nil
}

func (r redmine) write(ctx context.Context, n int) error {
	parent, err := r.parent(ctx)
	if err != nil {
		return err
	}
	return r.call(ctx, "POST", "/projects/shared/issues.json",
		object{"issue": object{"subject": fmt.Sprint("request ", n), "parent_issue_id": parent, "estimated_hours": 1}}, nil)
}

func (r redmine) check(t *testing.T, acknowledged []int) {
	parent, err := r.parent(t.Context())
	require.NoError(t, err)
	var shown struct{ Issue redmineIssue }
	require.NoError(t, r.call(t.Context(), "GET", fmt.Sprintf("/issues/%d.json?include=children", parent), nil, &shown))
	subjects := map[string]int{}
	for _, child := range shown.Issue.Children {
		subjects[child.Subject]++
	}
	for _, n := range acknowledged {
		require.Equal(t, 1, subjects[fmt.Sprint("request ", n)], "subtasks of request %d", n)
	}
	// Redmine finds the children by their parent, but sums the hours by the numbers of the tree.
	require.InDelta(t, len(shown.Issue.Children), shown.Issue.Hours, 0)
}
