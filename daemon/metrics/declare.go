package metrics

import (
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"mtm/internal/text/markdown"
)

// Type is a metric's type in Prometheus.
type Type string

// The types of mtm's metrics.
const (
	TypeCounter   Type = "counter"
	TypeGauge     Type = "gauge"
	TypeHistogram Type = "histogram"
)

// Declaration is a metric's row in docs/metrics.md.
type Declaration struct {
	Name    string
	Type    Type
	Labels  []string
	Meaning string // Markdown, with links relative to docs/; as plain text, it is the metric's HELP
}

// declared is written only while packages are initialized.
var declared []Declaration

// Declared lists the metrics of all packages that the program links.
func Declared() []Declaration { return slices.Clone(declared) }

func declare(t Type, name, meaning string, labels []string) Declaration {
	d := Declaration{Name: name, Type: t, Labels: labels, Meaning: meaning}
	declared = append(declared, d)
	return d
}

func (d Declaration) help() string { return markdown.Plain(d.Meaning) }

func (d Declaration) desc() *prometheus.Desc {
	return prometheus.NewDesc(d.Name, d.help(), d.Labels, nil)
}

// Counter is a declared counter.
type Counter struct{ d Declaration }

// DeclareCounter declares a counter. Call it only to initialize a package's variable.
func DeclareCounter(name, meaning string, labels ...string) Counter {
	return Counter{declare(TypeCounter, name, meaning, labels)}
}

// New makes the collector of a counter without labels.
func (c Counter) New() prometheus.Counter { return c.NewVec().WithLabelValues() }

// NewVec makes the collector of a counter with labels.
func (c Counter) NewVec() *prometheus.CounterVec {
	return prometheus.NewCounterVec(prometheus.CounterOpts{Name: c.d.Name, Help: c.d.help()}, c.d.Labels)
}

// Sampled is for a counter that a collector reads at each scrape.
func (c Counter) Sampled() Sampled { return Sampled{c.d.desc(), prometheus.CounterValue} }

// Gauge is a declared gauge.
type Gauge struct{ d Declaration }

// DeclareGauge declares a gauge. Call it only to initialize a package's variable.
func DeclareGauge(name, meaning string, labels ...string) Gauge {
	return Gauge{declare(TypeGauge, name, meaning, labels)}
}

// New makes the collector of a gauge without labels.
func (g Gauge) New() prometheus.Gauge { return g.NewVec().WithLabelValues() }

// NewVec makes the collector of a gauge with labels.
func (g Gauge) NewVec() *prometheus.GaugeVec {
	return prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: g.d.Name, Help: g.d.help()}, g.d.Labels)
}

// NewFunc makes the collector of a gauge without labels, which calls value at each scrape.
func (g Gauge) NewFunc(value func() float64) prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: g.d.Name, Help: g.d.help()}, value)
}

// Sampled is for a gauge that a collector reads at each scrape.
func (g Gauge) Sampled() Sampled { return Sampled{g.d.desc(), prometheus.GaugeValue} }

// Histogram is a declared histogram.
type Histogram struct{ d Declaration }

// DeclareHistogram declares a histogram. Call it only to initialize a package's variable.
func DeclareHistogram(name, meaning string, labels ...string) Histogram {
	return Histogram{declare(TypeHistogram, name, meaning, labels)}
}

// NewVec makes the histogram's collector.
func (h Histogram) NewVec(buckets []float64) *prometheus.HistogramVec {
	return prometheus.NewHistogramVec(prometheus.HistogramOpts{Name: h.d.Name, Help: h.d.help(), Buckets: buckets}, h.d.Labels)
}

// Sampled is a declared metric whose values a prometheus.Collector computes.
type Sampled struct {
	desc *prometheus.Desc
	kind prometheus.ValueType
}

// Describe does the metric's part of Collector.Describe.
func (s Sampled) Describe(out chan<- *prometheus.Desc) { out <- s.desc }

// Collect sends one series, unless a label is not UTF-8.
func (s Sampled) Collect(out chan<- prometheus.Metric, value float64, labels ...string) {
	if m, err := prometheus.NewConstMetric(s.desc, s.kind, value, labels...); err == nil {
		out <- m
	}
}
