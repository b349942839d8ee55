package brokertest

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/file"
	"github.com/shoalmq/shoal/hook/devicetopics"
)

type emptyInterceptor struct{}

func (emptyInterceptor) InterceptPublish(context.Context, *shoal.PublishEvent) error { return nil }

// withACLFile allows the topics t/0/value, t/1/value and so on, with one rule for each.
func withACLFile(b *testing.B, rules int) shoal.Option {
	b.Helper()
	var text strings.Builder
	for i := range rules {
		fmt.Fprintf(&text, "topic readwrite t/%d/#\n", i)
	}
	path := filepath.Join(b.TempDir(), "acl")
	require.NoError(b, os.WriteFile(path, []byte(text.String()), 0o600))
	source, err := file.New(file.Config{MosquittoACL: path, Anonymous: true, NoWatch: true})
	require.NoError(b, err)
	return shoal.WithAuthenticator(source)
}

func withRewrites(b *testing.B, n int) shoal.Option {
	b.Helper()
	var c devicetopics.Config
	for i := range n {
		c.Rewrites = append(c.Rewrites, devicetopics.Rewrite{
			Client: fmt.Sprintf("t/%d/+", i), Broker: fmt.Sprintf("new/%d/+", i),
		})
	}
	hook, err := devicetopics.New(c)
	require.NoError(b, err)
	return shoal.WithHook(hook)
}

// BenchmarkGateway measures one message of QoS 1 from a publisher with many topics to a connected
// subscriber. Divide each result by the one of "plain" with as many topics.
func BenchmarkGateway(b *testing.B) {
	anonymous := shoal.WithAnonymous()
	for _, c := range []struct {
		name    string
		topics  int
		options []shoal.Option
	}{
		{"plain", 500, []shoal.Option{anonymous}},
		{"authorizer", 500, []shoal.Option{shoal.WithAuthenticator(benchAuthorizer{})}},
		{"interceptor", 500, []shoal.Option{anonymous, shoal.WithHook(emptyInterceptor{})}},
		{"acl-file", 100, []shoal.Option{withACLFile(b, 100)}},
		{"acl-file-of-10000", 100, []shoal.Option{withACLFile(b, 10_000)}},
		{"acl-file", 10_000, []shoal.Option{withACLFile(b, 10_000)}},
		{"rewrites", 100, []shoal.Option{anonymous, withRewrites(b, 100)}},
		{"rewrites", 1000, []shoal.Option{anonymous, withRewrites(b, 1000)}},
	} {
		broker, err := shoal.New(append(c.options, shoal.WithListen("tcp://127.0.0.1:0"))...)
		require.NoError(b, err)
		require.NoError(b, broker.Start(b.Context()))
		subscriber := connectBench(b, broker, "subscriber")
		subscriber.subscribeTo(b, "#")
		publisher := connectBench(b, broker, "publisher")
		sent := 0
		b.Run(fmt.Sprintf("%s/%d", c.name, c.topics), func(b *testing.B) {
			for left := b.N; left > 0; left -= benchWindow {
				n := min(benchWindow, left)
				require.NoError(b, publisher.publish(sent, n, c.topics, 1))
				require.NoError(b, subscriber.receive(n))
				sent += n
			}
		})
		require.NoError(b, broker.Shutdown(b.Context()))
	}
}
