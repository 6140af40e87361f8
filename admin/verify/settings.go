package verify

import (
	"context"
	"slices"

	"mtm/internal/pg/pgconf"
)

// ServerSetting is the kind of a Finding about a setting that changes results, and differs between the servers.
const ServerSetting FindingKind = "setting"

// serverSettings warns of those. It reads in new sessions, because the verifier's override many.
func (v *verifier) serverSettings(ctx context.Context, sources []Source) error {
	each := make([]pgconf.Results, len(sources))
	err := v.each(func(i int) error {
		conn, err := sources[i].connectWith(ctx, "RESET ALL; SET search_path = pg_catalog")
		if err != nil {
			return err
		}
		defer func() { _ = conn.Close(ctx) }()
		each[i], err = pgconf.ReadResults(ctx, conn)
		return err
	})
	if err != nil {
		return v.tolerate(ctx, "the servers' settings", err)
	}
	for _, d := range pgconf.Compare(each) {
		if !slices.ContainsFunc(v.result.Definitions, func(listed Difference) bool { return listed.Kind == KindServerSetting && listed.Name == d.Name }) {
			v.report(Finding{Kind: ServerSetting, Name: d.Name, On: d.On, Repair: d.Fix(), Warning: true})
		}
	}
	return nil
}
