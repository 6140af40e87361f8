package repairer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"mtm/admin/majority"
	"mtm/admin/verify"
	"mtm/internal/mtm"
)

// A repair writes rows without PostgreSQL's checks of foreign keys, and decides each table by itself. So it checks the keys: on the rows
// that it is about to leave, and again on those that it has left. Clients write meanwhile, so only the last check proves anything.

// touchedKey is a foreign key of a table whose rows a plan changes.
type touchedKey struct {
	*verify.ForeignKey
	database TableName // without a table
	node     int       // one that is changed
}

// breach is a key that has orphans.
type breach struct {
	*verify.Breach
	database TableName // without a table
}

// foresee finds the keys that a plan would break, and notes those that it touches.
func (r *repairer) foresee(ctx context.Context, plan []TableRepair) (all []breach, _ error) {
	r.foreseen = nil
	var databases []TableName
	for _, step := range plan {
		if d := step.in(""); step.mayChangeRows() && !slices.Contains(databases, d) {
			databases = append(databases, d)
		}
	}
	for _, d := range databases {
		found, err := r.foreseeIn(ctx, d, plan)
		if all = append(all, found...); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// foreseeIn checks the keys of one database; if scope names a table, only those that refer to it.
func (r *repairer) foreseeIn(ctx context.Context, scope TableName, plan []TableRepair) (all []breach, _ error) {
	database := scope.in("")
	plan = slices.DeleteFunc(slices.Clone(plan), func(step TableRepair) bool { return !step.mayChangeRows() || step.in("") != database })
	keys, err := verify.OpenKeys(ctx, r.Sources, database.Database, slices.Index(r.IDs, r.model()))
	if err != nil {
		return nil, err
	}
	defer keys.Close()
	choices := map[string]verify.Choice{}
	for _, step := range plan {
		choices[step.Table] = r.choiceOf(step.vote.Rule)
	}
	for _, key := range keys.All {
		at := slices.IndexFunc(plan, func(step TableRepair) bool {
			return slices.Contains(key.Children, step.Table) || slices.Contains(key.Parents, step.Table)
		})
		if at < 0 || scope.Table != "" && !slices.Contains(key.Parents, scope.Table) {
			continue
		}
		r.Compare.Progress("checking foreign key %s", key)
		r.foreseen = append(r.foreseen, touchedKey{key, database, plan[at].Node})
		if found, err := keys.Foresee(ctx, key, choices); err != nil {
			return nil, err
		} else if found != nil {
			all = append(all, breach{found, database})
		}
	}
	return all, nil
}

// choiceOf foretells a vote.
func (r *repairer) choiceOf(rule majority.Rule) verify.Choice {
	return func(nodes []int, versions [][]int64, keyless bool) int {
		voters := make([]mtm.NodeID, len(nodes))
		for i, at := range nodes {
			voters[i] = mtm.NodeID(r.IDs[at])
		}
		winner, _ := rule.Decide(voters, versions, keyless)
		return slices.Index(voters, winner)
	}
}

// errOvertaken ends a plan that has become unsafe. A refusal is recorded.
var errOvertaken = errors.New("a client has written since the plan was made")

// stopFor gives errOvertaken if a further check of a plan has found breaches.
func (r *repairer) stopFor(breaches []breach, err error) error {
	if err != nil || len(breaches) == 0 {
		return err
	}
	r.refuseBreaches(breaches, "A client has written since the plan was made. Repeat the command.")
	return errOvertaken
}

// keepParents checks the keys that refer to a table once more, just before a step takes rows from it. A damaged table must get its rows back in any case.
func (r *repairer) keepParents(ctx context.Context, plan []TableRepair, step TableRepair) error {
	refers := func(k touchedKey) bool { return k.database == step.in("") && slices.Contains(k.Parents, step.Table) }
	if step.damaged || step.Updated+step.Deleted == 0 || !slices.ContainsFunc(r.touched, refers) {
		return nil
	}
	return r.stopFor(r.foreseeIn(ctx, step.TableName, plan))
}

// model is the node whose foreign keys all will have.
func (r *repairer) model() int {
	constraints := slices.DeleteFunc(r.definitions(false), func(d verify.Difference) bool { return d.Kind != verify.KindConstraint && d.Kind != verify.KindColumn })
	outvoted, split := r.voters().Outvoted(constraints...)
	switch right := r.compared().Minus(outvoted); {
	case r.From != 0:
		return r.From
	case r.Trust != 0 && (split || right == 0):
		return r.Trust
	case right != 0:
		return int(right.IDs()[0])
	}
	return r.IDs[0]
}

// keepKeys reports whether a plan breaks no key, once the trusted node has decided the tables in which it would. Else it records a refusal.
func (r *repairer) keepKeys(ctx context.Context, p *Plan) (safe bool, _ error) {
	breaches, err := r.foresee(ctx, p.Tables)
	if err != nil || len(breaches) == 0 {
		return err == nil, err
	}
	if r.Trust != 0 {
		if plan, taken, err := r.takeFrom(ctx, r.Trust, p.Tables, breaches); err != nil || taken != nil {
			p.Tables = plan
			return err == nil, err
		}
	}
	hint, err := r.wayOut(ctx, p.Tables, breaches)
	r.refuseBreaches(breaches, hint)
	return false, err
}

// takeFrom changes a plan so that node source decides tables, until no key is broken. It tries a key's parents before its children.
// taken lists those tables, and is nil if that does not help, or if source shows damage in one.
func (r *repairer) takeFrom(ctx context.Context, source int, plan []TableRepair, breaches []breach) (_ []TableRepair, taken []string, err error) {
	var done []TableName
	for len(breaches) > 0 {
		b := breaches[0]
		open := func(tables []string) []*suspectTable {
			return slices.DeleteFunc(r.suspectTables(), func(t *suspectTable) bool {
				return t.in("") != b.database || !slices.Contains(tables, t.Table) || slices.Contains(done, t.TableName)
			})
		}
		next := open(b.Key.Parents)
		if len(next) == 0 || !slices.Contains(b.Holders, slices.Index(r.IDs, source)) && len(open(b.Key.Children)) > 0 {
			next = open(b.Key.Children)
		}
		if len(next) == 0 || slices.ContainsFunc(next, func(t *suspectTable) bool { return t.damaged.Has(mtm.NodeID(source)) }) {
			return nil, nil, nil
		}
		for _, t := range next {
			steps, err := r.planFromSource(ctx, source, t)
			if err != nil {
				return nil, nil, err
			}
			plan = append(slices.DeleteFunc(slices.Clone(plan), func(step TableRepair) bool { return step.TableName == t.TableName }), steps...)
			done, taken = append(done, t.TableName), append(taken, t.String())
		}
		if breaches, err = r.foresee(ctx, plan); err != nil {
			return nil, nil, err
		}
	}
	return plan, taken, nil
}

// wayOut names a command that is known to break no key. It prefers one that keeps the parents.
func (r *repairer) wayOut(ctx context.Context, plan []TableRepair, breaches []breach) (string, error) {
	var holders []int
	for _, at := range breaches[0].Holders {
		holders = append(holders, r.IDs[at])
	}
	insert := fmt.Sprintf("Insert the missing rows into %s through a gateway, and repeat the command.", breaches[0].Key.Parent)
	for _, id := range slices.Concat(holders, slices.DeleteFunc(slices.Clone(r.IDs), func(id int) bool { return slices.Contains(holders, id) })) {
		command, err := r.commandFor(ctx, id, plan, breaches)
		switch {
		case err != nil:
			return insert, err
		case command != "" && slices.Contains(holders, id):
			return fmt.Sprintf("Node %d has those rows. To keep them, %s", id, command), nil
		case command != "" && len(holders) == 0:
			return insert + " Or, to give up the rows that refer to them, " + command, nil
		case command != "":
			return "To give up the rows that refer to them, " + command, nil
		}
	}
	if len(holders) > 0 { // an INSERT through a gateway would meet that node's row
		return fmt.Sprintf("Node %d has those rows. Write the same rows on a direct connection to each other node, and repeat the command.", holders[0]), nil
	}
	return insert, nil
}

// commandFor ends a sentence with the command that repairs from node id; empty if that breaks a key too.
func (r *repairer) commandFor(ctx context.Context, id int, plan []TableRepair, breaches []breach) (string, error) {
	if r.From == 0 {
		_, taken, err := r.takeFrom(ctx, id, plan, breaches)
		if taken == nil {
			return "", err
		}
		return fmt.Sprintf("take all rows of %s from node %d. Run mtmctl repair --trust %[2]d", strings.Join(taken, ", "), id), nil
	}
	if id == r.From || !r.canSpread(ctx, id) {
		return "", nil
	}
	return fmt.Sprintf("make all nodes equal to node %d. Run mtmctl verify --force --repair-from %[1]d", id), nil
}

func (r *repairer) refuseBreaches(breaches []breach, hint string) {
	for _, b := range breaches {
		r.refuse(b.subject(), "the repair would leave rows that refer to "+b.missing()+", so it has stopped", hint)
	}
}

func (b breach) subject() string {
	return "foreign key " + b.Key.String() + verify.InDatabase(b.database.Database)
}

func (b breach) missing() string {
	return fmt.Sprintf("missing rows of %s, such as %s", b.Key.Parent, strings.Join(b.Examples, "; "))
}

// checkKeys records a refusal for each key that has orphans after the repair. While the nodes differ, the repair has failed anyway.
// A repair that finds only incidents of direct writes checks all keys: the one before it may have ended with such a refusal.
func (r *repairer) checkKeys(ctx context.Context) (err error) {
	if !r.result.isSound() {
		return nil
	}
	var all []breach
	bypassed := slices.ContainsFunc(r.IDs, func(id int) bool { return r.result.Faults[id].Bypassed })
	if bypassed && len(r.result.Repairs) == 0 && (r.result.ByMajority || r.From != 0) {
		all, err = r.allOrphansOn(ctx, r.IDs[0])
	}
	for i, key := range r.touched {
		if err == nil && !slices.ContainsFunc(r.touched[:i], func(k touchedKey) bool { return k.Valid && k.database == key.database && k.String() == key.String() }) {
			var found []breach
			found, err = r.orphansOn(ctx, key.node, key.database, key.ForeignKey)
			all = append(all, found...)
		}
	}
	for _, b := range all {
		r.refuse(b.subject(), "the nodes have the same rows, but some refer to "+b.missing(),
			fmt.Sprintf("Through a gateway, insert the missing rows into %s, or delete those that refer to them. Then repeat the command.", b.Key.Parent))
	}
	return err
}

// allOrphansOn checks the keys of all databases on one node.
func (r *repairer) allOrphansOn(ctx context.Context, id int) (all []breach, _ error) {
	for _, name := range slices.Concat([]string{""}, r.result.OtherNames) {
		found, err := r.orphansOn(ctx, id, TableName{Database: name}, nil)
		if all = append(all, found...); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// orphansOn checks one key of a database on one node, or all if only is nil.
func (r *repairer) orphansOn(ctx context.Context, id int, database TableName, only *verify.ForeignKey) (all []breach, _ error) {
	at := slices.Index(r.IDs, id)
	keys, err := verify.OpenKeys(ctx, r.Sources[at:at+1], database.Database, 0)
	if err != nil {
		return nil, err
	}
	defer keys.Close()
	for _, key := range keys.All {
		if only != nil && key.String() != only.String() {
			continue
		} else if only != nil && !key.Valid {
			key = only
		}
		r.Compare.Progress("checking foreign key %s on node %d", key, id)
		if found, err := keys.Check(ctx, key); err != nil {
			return nil, err
		} else if found != nil {
			all = append(all, breach{found, database})
		}
	}
	return all, nil
}

// keepParentsOf records a refusal if the donor has orphans, whose parents may be among the direct writes of node id.
func (r *repairer) keepParentsOf(ctx context.Context, id int) error {
	found, err := r.allOrphansOn(ctx, r.result.Donor)
	for _, b := range found {
		r.refuse(b.subject(), fmt.Sprintf("rows refer to %s, of which node %d may have the only copy", b.missing(), id),
			fmt.Sprintf("Read them on a direct connection to node %d, insert them through a gateway, and repeat the command. "+
				"To go on without them: mtmctl reinit %[1]d --discard-local-data", id))
	}
	return err
}
