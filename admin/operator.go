package admin

import (
	"context"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mtm/internal/mtm"
	"mtm/logrep/initcopy"
	"mtm/proto/mtmpb"
	"mtm/sql/schema"
)

// This file has both ends of the gRPC service Operator.

// Operator has the typed calls to a node. Conn implements it.
type Operator interface {
	// PrecheckCopy reports what the node's part in the copy to a new node would fail on. It changes nothing.
	PrecheckCopy(context.Context, CopyRequest) (CopyAnswer, error)
}

// CopyRequest asks a node, by Operator.PrecheckCopy, what its part in the copy to a new node would fail on.
type CopyRequest struct {
	NewNode int
	Peer    string         // of the new node
	Needs   initcopy.Needs // for the new node: what a donor answered
}

// CopyAnswer is the answer to a CopyRequest.
type CopyAnswer struct {
	Checks []Check
	Needs  initcopy.Needs // of a donor
}

// CheckPgDump names the one prerequisite that only the node that is copied has to meet.
const CheckPgDump = "pg_dump"

// RegisterOperator makes s answer the service Operator with node.
func RegisterOperator(s grpc.ServiceRegistrar, node Operator) {
	mtmpb.RegisterOperatorServer(s, operatorServer{node: node})
}

type operatorServer struct {
	mtmpb.UnimplementedOperatorServer
	node Operator
}

// PrecheckCopy implements Operator. Errors are as those of Call.
func (c *Conn) PrecheckCopy(ctx context.Context, req CopyRequest) (CopyAnswer, error) {
	out, err := mtmpb.NewOperatorClient(c.conn).PrecheckCopy(ctx, &mtmpb.PrecheckCopyRequest{
		NewNode: uint32(req.NewNode), Peer: req.Peer, Needs: encodeNeeds(req.Needs),
	})
	if err != nil {
		return CopyAnswer{}, c.explain(err)
	}
	answer := CopyAnswer{Needs: decodeNeeds(out.GetNeeds())}
	for _, p := range out.GetChecks() {
		severity := schema.Fatal
		if p.GetWarning() {
			severity = schema.Warning
		}
		answer.Checks = append(answer.Checks, Check{Name: p.GetName(), OK: p.GetOk(), Severity: string(severity), Detail: p.GetDetail(), Fix: p.GetFix()})
	}
	return answer, nil
}

func (s operatorServer) PrecheckCopy(ctx context.Context, req *mtmpb.PrecheckCopyRequest) (*mtmpb.PrecheckCopyResponse, error) {
	if id := req.GetNewNode(); id < 1 || id > mtm.MaxNodes {
		return nil, status.Errorf(codes.InvalidArgument, "node %d: the ID must be 1 to %d", id, mtm.MaxNodes)
	}
	answer, err := s.node.PrecheckCopy(ctx, CopyRequest{NewNode: int(req.GetNewNode()), Peer: req.GetPeer(), Needs: decodeNeeds(req.GetNeeds())})
	if err != nil {
		return nil, Refusal(err)
	}
	out := &mtmpb.PrecheckCopyResponse{Needs: encodeNeeds(answer.Needs)}
	for _, c := range answer.Checks {
		out.Checks = append(out.Checks, &mtmpb.Prerequisite{
			Name: c.Name, Ok: c.OK, Warning: c.Severity == string(schema.Warning), Detail: validText(c.Detail), Fix: c.Fix,
		})
	}
	return out, nil
}

func encodeNeeds(n initcopy.Needs) *mtmpb.CopyNeeds {
	return &mtmpb.CopyNeeds{Extensions: validTexts(n.Extensions), Collations: validTexts(n.Collations)}
}

func decodeNeeds(n *mtmpb.CopyNeeds) initcopy.Needs {
	return initcopy.Needs{Extensions: n.GetExtensions(), Collations: n.GetCollations()}
}

// validText replaces what is not UTF-8, as names and messages of PostgreSQL may be: protobuf would refuse the whole answer.
func validText(text string) string { return strings.ToValidUTF8(text, "\uFFFD") }

func validTexts(texts []string) (valid []string) {
	for _, text := range texts {
		valid = append(valid, validText(text))
	}
	return valid
}
