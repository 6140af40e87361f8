// Package notifyrelay carries NOTIFY between the nodes: it connects package sql/notify to the other nodes' admin service.
package notifyrelay
