package behaviour_test

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
)

// siteUsers accepts everyone. A User Name is "name", "name@mount" or "name@mount@group". It denies the
// topics with "secret" in them.
type siteUsers struct{}

func (siteUsers) Authenticate(_ context.Context, c *shoal.Credentials) (*shoal.Principal, error) {
	parts := append(strings.Split(c.UserName, "@"), "")
	return &shoal.Principal{Name: parts[0], MountPoint: parts[1], Groups: parts[2:]}, nil
}

func (siteUsers) Authorize(_ context.Context, r *shoal.AccessRequest) error {
	if strings.Contains(r.Topic, "secret") {
		return &shoal.Error{ReasonCode: packets.NotAuthorized}
	}
	return nil
}

// site is a world that can be restarted with what it has stored.
type site struct {
	world
	options func(node int) []shoal.Option
	store   shoal.Storage
}

// Where a site keeps its sessions.
const (
	alone       = "single broker"
	inLog       = "replicated log"
	sharedStore = "shared store"
)

// forSites runs a test for some kinds of sites. start gets the options for each start of a node.
func forSites(t *testing.T, kinds []string,
	test func(t *testing.T, start func(options func(node int) []shoal.Option) *site),
) {
	t.Helper()
	for _, kind := range longtest.Some(t, 1, kinds) {
		t.Run(kind, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				test(t, func(options func(int) []shoal.Option) *site { return newSite(t, kind, options) })
			})
		})
	}
}

func newSite(t *testing.T, kind string, options func(int) []shoal.Option) *site {
	t.Helper()
	s := &site{world: world{t: t}, store: memory.New(), options: func(i int) []shoal.Option {
		return append(options(i), shoal.WithAuthenticator(siteUsers{}))
	}}
	switch kind {
	case alone:
		s.startAlone()
	case inLog:
		longtest.Cluster(t)
		s.cluster = clustertest.New(t, 3, clustertest.WithDisk(), clustertest.WithBroker(s.options))
	default:
		longtest.Cluster(t)
		s.cluster = clustertest.New(t, 3, clustertest.WithBroker(s.options),
			clustertest.WithSharedStorage(clustertest.NewSharedStorage()))
	}
	return s
}

func (s *site) startAlone() {
	b, err := shoal.New(append(s.options(0), shoal.WithStorage(s.store))...)
	require.NoError(s.t, err)
	require.NoError(s.t, b.Start(s.t.Context()))
	s.t.Cleanup(func() { require.NoError(s.t, b.Shutdown(context.Background())) })
	s.single = b
}

func (s *site) restart() {
	c := s.cluster
	if c == nil {
		require.NoError(s.t, s.single.Shutdown(s.t.Context()))
		s.startAlone()
		return
	}
	for _, step := range []func(int){c.Kill, c.StartAgain, c.AwaitServing} {
		for i := range c.Nodes() {
			step(i)
		}
	}
}

// login connects a client with a persistent session. will may be nil.
func (s *site) login(node int, v packets.Version, id, user string, will *packets.Will) *mqtttest.Client {
	s.t.Helper()
	conn, err := s.node(node).Dial(s.t.Context())
	require.NoError(s.t, err)
	c := mqtttest.New(s.t, conn, v)
	p := &packets.Connect{ClientID: id, UserName: packets.Some(user), Will: will}
	if v == packets.V5 {
		p.Properties.SessionExpiryInterval = packets.Some(uint32(86_400))
	}
	c.Connect(p)
	return c
}

func (s *site) client(node int, id, user string) *mqtttest.Client {
	s.t.Helper()
	return s.login(node, packets.V5, id, user, nil)
}
