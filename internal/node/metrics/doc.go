// Package metrics declares the Prometheus counters and histograms of mtmd. The gauges that mirror the node's status are in package reporting.
package metrics
