package kafka_test

import (
	"crypto/tls"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/shoalmq/shoal/auth/authtest"
	"github.com/shoalmq/shoal/bridge/bridgetest"
	"github.com/shoalmq/shoal/bridge/kafka"
	"github.com/shoalmq/shoal/internal/testkit/testports"
)

// cannotConnect checks the status of both directions. login is the address of a Kafka that demands
// a password, and secure that of one with TLS.
func cannotConnect(t *testing.T, login, secure string) {
	closed := fmt.Sprint("127.0.0.1:", testports.Reserve(t, 1)[0])
	wrong := kafka.SASL{Mechanism: "PLAIN", User: "bridge", Password: "mistyped"}
	strangers := &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: authtest.NewAuthority(t).Pool}
	cases := make(map[string]kafkaCase)
	for want, cfg := range map[string]kafka.Config{
		"connection refused":         {Brokers: []string{closed}},
		"SASL_AUTHENTICATION_FAILED": {Brokers: []string{login}, SASL: wrong},
		"is SASL missing":            {Brokers: []string{login}},
		"unknown authority":          {Brokers: []string{secure}, TLS: strangers},
		"TLS":                        {Brokers: []string{secure}},
	} {
		cases["reading, "+want] = func(t *testing.T, _ []string) {
			cfg := cfg
			cfg.In = []kafka.In{{Topics: []string{"commands"}, Group: "g"}}
			b := start(t, cfg)
			awaitProblem(t, b, want, `"commands"`)
			require.NotContains(t, b.Bridges()[0].Problem, wrong.Password)
		}
		cases["writing, "+want] = func(t *testing.T, _ []string) {
			cfg := cfg
			cfg.Out = []kafka.Out{{Filters: []string{"a"}, Topic: "${1}"}}
			b := bridgetest.Start(t, kafka.New(cfg))
			publish(t, b, "a", 1)
			awaitProblem(t, b, want, `"a"`)
			require.Zero(t, b.Bridges()[0].SetAside)
		}
	}
	together(t, nil, cases)
}

func TestCannotConnect(t *testing.T) {
	t.Parallel()
	listen := func(opts ...kfake.Opt) string {
		c, err := kfake.NewCluster(append(opts, kfake.NumBrokers(1))...)
		require.NoError(t, err)
		t.Cleanup(c.Close)
		c.ControlKey(int16(kmsg.SASLAuthenticate), func(r kmsg.Request) (kmsg.Response, error, bool) {
			c.KeepControl()
			resp := r.ResponseKind().(*kmsg.SASLAuthenticateResponse)
			resp.ErrorCode = kerr.SaslAuthenticationFailed.Code
			return resp, nil, true
		})
		return c.ListenAddrs()[0]
	}
	certificate := authtest.NewAuthority(t).Issue(t, nil)
	cannotConnect(t, listen(kfake.EnableSASL(), kfake.Superuser("PLAIN", "bridge", "secret")),
		listen(kfake.TLS(&tls.Config{MinVersion: tls.VersionTLS12, Certificates: []tls.Certificate{certificate}})))
}
