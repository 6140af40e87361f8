package repair

import (
	"bufio"
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mtm/internal/base/anybytes"
	"mtm/internal/base/blocking"
	"mtm/internal/base/pgpool"
	"mtm/internal/callpb"
	"mtm/internal/cluster/admin"
	"mtm/internal/cluster/definitions"
	"mtm/internal/cluster/overview"
	"mtm/internal/node/events"
	"mtm/internal/node/localpg"
)

// Definitions has the methods of callpb.CallsServer that repair definitions. Only operators may call them.
type Definitions struct{ svc *Service }

// Definitions returns them.
func (svc *Service) Definitions() Definitions { return Definitions{svc} }

var errNoOperator = status.Error(codes.PermissionDenied, "only the admin certificate may call that")

// ReadDefinitions describes the objects that req lists.
func (d Definitions) ReadDefinitions(ctx context.Context, req *callpb.ObjectDefinitions) (*callpb.ObjectDefinitions, error) {
	var which definitions.Description
	if !admin.FromOperator(ctx) {
		return nil, errNoOperator
	} else if err := anybytes.Unmarshal(req.GetJson(), &which); err != nil {
		return nil, admin.Refusal(err)
	}
	conn, err := d.svc.cfg.Connect(ctx, pgpool.Compare)
	if err != nil {
		return nil, admin.Refusal(err)
	}
	defer localpg.CloseNow(conn)
	have, err := definitions.Read(ctx, conn, which.Objects)
	if err != nil {
		return nil, admin.Refusal(err)
	}
	text, err := anybytes.MarshalForPeer(have)
	return &callpb.ObjectDefinitions{Json: text}, err
}

// MendDefinitions makes objects on this node what another node has described.
func (d Definitions) MendDefinitions(ctx context.Context, req *callpb.ObjectDefinitions) (*callpb.MendedDefinitions, error) {
	var want definitions.Description
	if !admin.FromOperator(ctx) {
		return nil, errNoOperator
	} else if err := anybytes.Unmarshal(req.GetJson(), &want); err != nil {
		return nil, admin.Refusal(err)
	}
	if err := d.svc.mendDefinitions(ctx, want); errors.Is(err, blocking.ErrBusy) {
		return &callpb.MendedDefinitions{Busy: true}, nil
	} else if err != nil {
		return nil, admin.Refusal(err)
	}
	d.svc.cfg.Log.Info("repaired definitions", events.Key, overview.EventRepair, "count", len(want.Objects))
	return &callpb.MendedDefinitions{}, nil
}

func (svc *Service) mendDefinitions(ctx context.Context, want definitions.Description) error {
	release, err := svc.takeTurn(ctx)
	if err != nil {
		return blocking.ErrBusy
	}
	defer release()
	conn, err := svc.cfg.Connect(ctx, pgpool.Repair)
	if err != nil {
		return err
	}
	defer localpg.CloseNow(conn)
	have, err := definitions.Read(ctx, conn, want.Objects)
	if err != nil {
		return err
	}
	for _, c := range definitions.Changes(have, want) {
		if c.Drops() && c.IsPossible() && c.Have.Data != "" {
			if err := svc.saveDropped(ctx, conn, c.Have.Data); err != nil {
				return err
			}
		}
	}
	return definitions.Mend(ctx, conn, want, svc.cfg.Logrep().Catalog.Changing)
}

// saveDropped uses COPY, which plans nothing, and so runs no code of the table's owner.
func (svc *Service) saveDropped(ctx context.Context, conn *pgx.Conn, data string) error {
	saved := &replacedRows{dataDir: svc.cfg.DataDir}
	defer saved.close(svc.cfg.Log, data)
	buffered := bufio.NewWriterSize(saved, pieceSize)
	if _, err := conn.PgConn().CopyTo(ctx, buffered, "COPY "+data+" TO STDOUT"); err != nil {
		return fmt.Errorf("read %s: %w", data, err)
	}
	return buffered.Flush()
}
