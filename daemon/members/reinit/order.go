package reinit

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
)

const orderFile = "discard.order"

// ErrOrdered is the cause with which an order ends the daemon's context.
var ErrOrdered = errors.New("the node's stored state is being discarded")

// order has the journal destroyed, and the database that it names. The settings may name another one by the time it is carried out.
type order struct {
	SystemIdentifier string `json:"system_identifier,omitempty"`
	Database         string `json:"database,omitempty"` // empty: none
}

// ForgetCluster has the journal discarded, and the daemon started anew to wait for a cluster. PostgreSQL is left alone. The order is
// durable when it returns, and ends the running daemon's context.
func (sup *Supervisor) ForgetCluster() error {
	sup.ordering.Lock()
	defer sup.ordering.Unlock()
	if sup.hasOrder() {
		return nil
	}
	return sup.saveOrder(order{})
}

func (sup *Supervisor) saveOrder(o order) error {
	text, err := json.Marshal(o)
	if err != nil {
		return err
	}
	if err := sup.writeFile(orderFile, text); err != nil {
		return err
	}
	notify(sup.ordered)
	return nil
}

func (sup *Supervisor) loadOrder() (o order, err error) {
	text, err := os.ReadFile(sup.path(orderFile))
	if err == nil {
		err = json.Unmarshal(text, &o)
	}
	if err != nil {
		return o, fmt.Errorf("read %s: %w; remove it, and run mtmctl reinit", sup.path(orderFile), err)
	}
	return o, nil
}

// hasOrder is false if data_dir cannot be read: opening the journal reports that.
func (sup *Supervisor) hasOrder() bool {
	_, err := os.Stat(sup.path(orderFile))
	return err == nil
}
