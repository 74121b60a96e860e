package admin

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

var tlsExpiry = gauge("tls_expiry_timestamp_seconds",
	"When the certificates in force expire, in seconds since 1970, by the key of their file. Absent without TLS.", "file")

// expiries is a prometheus.Collector over the result of Options.Expiries.
type expiries map[string]time.Time

func (expiries) Describe(chan<- *prometheus.Desc) {}

func (e expiries) Collect(ch chan<- prometheus.Metric) {
	for key, at := range e {
		ch <- prometheus.MustNewConstMetric(tlsExpiry.desc, tlsExpiry.kind, float64(at.Unix()), key)
	}
}
