package program

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/shoalmq/shoal/auth/source"
)

// userMetrics has the statistics of the sources of users for Prometheus.
type userMetrics struct{ stats func() source.Stats }

// Describe implements prometheus.Collector. It describes nothing, so Prometheus checks the metrics
// each time.
func (userMetrics) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (m userMetrics) Collect(to chan<- prometheus.Metric) {
	s := m.stats()
	for _, c := range []struct {
		name, help string
		value      uint64
	}{
		{"logins_total", "Clients that were accepted.", s.Logins},
		{
			"refused_total", "Clients that were refused because of their user or password.",
			s.OtherRefusals,
		},
		{
			"revoked_total", "Connected clients that were refused when they were checked again.",
			s.Revoked,
		},
		{"queries_total", "Queries to the source of users.", s.Questions},
		{"query_failures_total", "Queries to the source of users that failed.", s.Failures},
		{
			"queries_skipped_total",
			"Queries that were not sent because the source of users had failed several times.",
			s.Broken,
		},
	} {
		to <- prometheus.MustNewConstMetric(
			prometheus.NewDesc("shoal_auth_"+c.name, c.help, nil, nil),
			prometheus.CounterValue, float64(c.value))
	}
}

// addStats adds those statistics of s to sum that Collect uses.
func (s *userSource) addStats(sum *source.Stats) {
	if s.users == nil {
		return
	}
	own := s.users.Stats()
	sum.Logins += own.Logins
	sum.OtherRefusals += own.UnknownUsers + own.BadPasswords + own.OtherRefusals
	sum.Revoked += own.Revoked
	sum.Questions += own.Questions
	sum.Failures += own.Failures
	sum.Broken += own.Broken
}
