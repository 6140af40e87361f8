// Package metrics has the Prometheus counters and histograms of mtmd, and the means to declare a metric. The gauges that mirror the node's
// status are in package reporting.
//
// Every metric of mtmd and of the referee comes from DeclareCounter, DeclareGauge or DeclareHistogram. TestMetricsReference in cmd/mtmd
// generates docs/metrics.md from these declarations.
package metrics
