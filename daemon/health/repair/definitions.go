package repair

import (
	"bufio"
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mtm/admin"
	"mtm/admin/definitions"
	"mtm/admin/overview"
	"mtm/daemon/events"
	"mtm/daemon/localpg"
	"mtm/internal/pg/blocking"
	"mtm/internal/pg/pgpool"
	"mtm/internal/text/anybytes"
	"mtm/proto/mtmpb"
)

// Definitions has the methods of mtmpb.CallsServer that repair definitions. Only operators may call them.
type Definitions struct{ svc *Service }

// Definitions returns them.
func (svc *Service) Definitions() Definitions { return Definitions{svc} }

var errNoOperator = status.Error(codes.PermissionDenied, "only the admin certificate may call that")

// ReadDefinitions describes the objects that req lists.
func (d Definitions) ReadDefinitions(ctx context.Context, req *mtmpb.ObjectDefinitions) (*mtmpb.ObjectDefinitions, error) {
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
	return &mtmpb.ObjectDefinitions{Json: text}, err
}

// MendDefinitions makes objects on this node what another node has described.
func (d Definitions) MendDefinitions(ctx context.Context, req *mtmpb.ObjectDefinitions) (*mtmpb.MendedDefinitions, error) {
	var want definitions.Description
	if !admin.FromOperator(ctx) {
		return nil, errNoOperator
	} else if err := anybytes.Unmarshal(req.GetJson(), &want); err != nil {
		return nil, admin.Refusal(err)
	}
	if err := d.svc.mendDefinitions(ctx, want); errors.Is(err, blocking.ErrBusy) {
		return &mtmpb.MendedDefinitions{Busy: true}, nil
	} else if err != nil {
		return nil, admin.Refusal(err)
	}
	d.svc.cfg.Log.Info("repaired definitions", events.Key, overview.EventRepair, "count", len(want.Objects))
	return &mtmpb.MendedDefinitions{}, nil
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
	return definitions.Mend(ctx, conn, want, svc.cfg.ChangingCatalog)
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
