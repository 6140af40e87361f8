package programs

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"mtm/testcluster"
)

// Each request edits one of a few parties, and adds an address to it. Tryton runs at REPEATABLE READ, so of two that edit a party at
// once, one fails also on one server. Tryton itself repeats a request up to five times.
func TestTryton(t *testing.T) {
	testcluster.Long(t)
	trial{Program: Tryton, start: startTryton, requests: 25}.run(t)
}

const sharedParties = 2 * writersOfEach

type tryton struct {
	api
	database string
}

func startTryton(d *daemons) instance {
	r := tryton{api{port: d.freePort()}, d.Database()}
	d.launch("env", "TRYTOND_WEB__LISTEN=127.0.0.1:"+r.port, python, d.files("usr/bin/trytond"), "-d", r.database)
	await(d.t, "Tryton", func(ctx context.Context) error {
		return r.call(ctx, "POST", "/", object{"id": 1, "method": "common.server.version", "params": []any{}}, nil)
	})
	var session []any
	require.NoError(d.t, r.rpc(d.t.Context(), &session, "common.db.login", "admin", object{"password": trytonPassword}))
	require.Len(d.t, session, 2)
	r.header = http.Header{"Authorization": {"Session " + base64.StdEncoding.EncodeToString(fmt.Appendf(nil, "admin:%v:%v", session...))}}
	return r
}

func (r tryton) rpc(ctx context.Context, result any, method string, params ...any) error {
	var answer struct{ Result, Error json.RawMessage }
	switch err := r.call(ctx, "POST", "/"+r.database+"/", object{"id": 1, "method": method, "params": params}, &answer); {
	case err != nil:
		return err
	case answer.Error != nil:
		return fmt.Errorf("%s: %.2000s", method, answer.Error)
	case result == nil:
		return nil
	}
	return json.Unmarshal(answer.Result, result)
}

func (r tryton) prepare(t *testing.T) {
	for i := range sharedParties {
		require.NoError(t, r.rpc(t.Context(), nil, "model.party.party.create", []object{{"code": fmt.Sprint("shared", i)}}, object{}))
	}
}

func partyOf(n int) string { return fmt.Sprint("shared", n%sharedParties) }

func (r tryton) write(ctx context.Context, n int) error {
	var ids []int
	if err := r.rpc(ctx, &ids, "model.party.party.search", [][]string{{"code", "=", partyOf(n)}}, 0, nil, nil, object{}); err != nil {
		return err
	}
	name := fmt.Sprint("request ", n)
	return r.rpc(ctx, nil, "model.party.party.write", ids, object{"name": name, "addresses": [][]any{{"create", []object{{"name": name}}}}}, object{})
}

func (r tryton) check(t *testing.T, acknowledged []int) {
	var addresses []struct {
		Name  string
		Party struct{ Code string } `json:"party."`
	}
	require.NoError(t, r.rpc(t.Context(), &addresses, "model.party.address.search_read", []any{}, 0, nil, nil, []string{"name", "party.code"}, object{}))
	parties := map[string][]string{}
	for _, a := range addresses {
		parties[a.Name] = append(parties[a.Name], a.Party.Code)
	}
	for _, n := range acknowledged {
		require.Equal(t, []string{partyOf(n)}, parties[fmt.Sprint("request ", n)], "the parties with the address of request %d", n)
	}
}
