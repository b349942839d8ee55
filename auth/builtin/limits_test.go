package builtin_test

import (
	"bytes"
	"io/fs"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/builtin"
	"github.com/shoalmq/shoal/auth/file"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

func networks(texts ...string) (list []netip.Prefix) {
	for _, text := range texts {
		list = append(list, netip.MustParsePrefix(text))
	}
	return list
}

// connFrom is a connection with a chosen remote address.
type connFrom struct {
	net.Conn
	address string
}

func (c connFrom) RemoteAddr() net.Addr {
	return net.TCPAddrFromAddrPort(netip.AddrPortFrom(netip.MustParseAddr(c.address), 50000))
}

func (r *rig) tryFrom(address, name, password string) (*mqtttest.Client, packets.ReasonCode) {
	r.t.Helper()
	near, far := net.Pipe()
	go func() { _ = r.b.ServeConn(connFrom{far, address}) }()
	c := mqtttest.New(r.t, near, packets.V5)
	login := &packets.Connect{CleanStart: true, UserName: packets.Some(name), Password: []byte(password)}
	return c, c.TryConnect(login).ReasonCode
}

func TestNetworksOfAUser(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		r := start(t, builtin.Config{}, shoal.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
		_, err := r.SetGroup(t.Context(), builtin.Group{Name: "plant", Networks: networks("192.0.2.0/24", "2001:db8::/32")})
		require.NoError(t, err)
		password := r.create(builtin.User{Name: "ann", Groups: []string{"plant"}, Superuser: true})
		clients := make(map[string]*mqtttest.Client)
		for address, want := range map[string]packets.ReasonCode{
			"192.0.2.7": packets.Success, "::ffff:192.0.2.8": packets.Success, "2001:db8::1": packets.Success,
			"192.0.3.7": packets.BadUserNameOrPassword,
		} {
			var code packets.ReasonCode
			clients[address], code = r.tryFrom(address, "ann", password)
			require.Equal(t, want, code, address)
		}
		r.refuses("ann", password) // without an IP address
		synctest.Wait()
		require.Contains(t, log.String(), "none of the networks of its user")

		own := builtin.User{Name: "ann", Groups: []string{"plant"}, Superuser: true, Networks: networks("192.0.2.7/32")}
		effect, err := r.Preview(t.Context(), builtin.Change{User: &own})
		require.NoError(t, err)
		require.Equal(t, builtin.Effect{Clients: 3, Disconnected: 2}, effect)
		r.edit("ann", func(u *builtin.User) { u.Networks = own.Networks })
		clients["2001:db8::1"].ExpectDisconnect(packets.NotAuthorized)
		clients["::ffff:192.0.2.8"].ExpectDisconnect(packets.NotAuthorized)
		clients["192.0.2.7"].Subscribe(1, "still/here")
	})
}

func TestLimitsOfAUser(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, builtin.Config{})
		for _, g := range []builtin.Group{
			{Name: "first", Limits: builtin.Limits{Connections: 5, MessagesPerSecond: 10}},
			{Name: "second", Limits: builtin.Limits{MessagesPerSecond: 1000, QueuedMessages: 3}},
		} {
			_, err := r.SetGroup(t.Context(), g)
			require.NoError(t, err)
		}
		password := r.create(builtin.User{Name: "ann", Superuser: true})
		before := r.connect("ann", password)
		r.edit("ann", func(u *builtin.User) {
			u.Groups = []string{"first", "second"}
			u.Limits.Connections = 2
		})
		before.ExpectDisconnect(packets.AdministrativeAction)

		login := func(id string) (*mqtttest.Client, packets.ReasonCode) {
			conn, err := r.b.Dial(t.Context())
			require.NoError(t, err)
			c := mqtttest.New(t, conn, packets.V5)
			return c, c.TryConnect(&packets.Connect{
				ClientID: id, UserName: packets.Some("ann"), Password: []byte(password),
				Properties: packets.Properties{SessionExpiryInterval: packets.Some[uint32](3600)},
			}).ReasonCode
		}
		for _, attempt := range []struct {
			id   string
			want packets.ReasonCode
		}{{"a", packets.Success}, {"b", packets.Success}, {"c", packets.QuotaExceeded}} {
			_, code := login(attempt.id)
			require.Equal(t, attempt.want, code, attempt.id)
		}
		absent, code := login("a")
		require.Equal(t, packets.Success, code, "it replaces its own connection")
		absent.Subscribe(1, "t")
		absent.Disconnect()
		publisher, code := login("c")
		require.Equal(t, packets.Success, code, "a has left")

		r.edit("ann", func(u *builtin.User) { u.Limits.Connections = 3 }) // it disconnects nobody
		began := time.Now()
		for range 30 {
			publisher.Publish(1, "t", "reading")
		}
		require.InDelta(t, 2, time.Since(began).Seconds(), 0.2, "ten at once, and then ten a second")
		client, err := r.b.Client(t.Context(), "a", shoal.ClientOptions{})
		require.NoError(t, err)
		require.Equal(t, 3, client.Queued)
	})
}

func TestLimitsInFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, builtin.Config{})
		all := builtin.Limits{Connections: 1, MessagesPerSecond: 2, BytesPerSecond: 3000, QueuedMessages: 4, QueuedBytes: 1 << 20}
		r.mustImport(builtin.ImportOptions{}, "name,password,networks,Connections,messages per second,bytes_per_second,queued-messages,queued_bytes\n"+
			"ann,pw,\"192.0.2.9/24, 2001:db8::1\",1,2,3kB,4,1MiB\nbob,pw,,7\ncy,pw\n")
		ann, err := r.Get(t.Context(), "ann")
		require.NoError(t, err)
		require.Equal(t, all, ann.Limits)
		require.Equal(t, networks("192.0.2.0/24", "2001:db8::1/128"), ann.Networks)
		for _, format := range []builtin.Format{builtin.YAML, builtin.CSV} {
			other := start(t, builtin.Config{})
			other.mustImport(builtin.ImportOptions{}, r.export(format, true))
			copied, err := other.Get(t.Context(), "ann")
			require.NoError(t, err)
			copied.Version = ann.Version
			require.Equal(t, ann, copied, format)
		}

		r.mustImport(builtin.ImportOptions{Existing: builtin.UpdateExisting}, "name,connections\nann,\n")
		changed, err := r.Get(t.Context(), "ann")
		require.NoError(t, err)
		all.Connections = 0
		require.Equal(t, all, changed.Limits, "the other columns are missing")
		require.Equal(t, ann.Networks, changed.Networks)

		r.mustImport(builtin.ImportOptions{Existing: builtin.UpdateExisting},
			"groups: {plant: {networks: 198.51.100.0/24, limits: {connections: 3}}}\nusers: {cy: {groups: [plant]}}")
		passwords := r.export(builtin.MosquittoPasswords, true)
		require.NotContains(t, passwords, "ann:")
		require.NotContains(t, passwords, "cy:")
		require.Contains(t, passwords, "has limits")

		path := filepath.Join(t.TempDir(), "users.yml")
		require.NoError(t, os.WriteFile(path, []byte(r.export(builtin.YAML, true)), 0o600))
		served, err := file.New(file.Config{Path: path, NoWatch: true})
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, served.Close()) })
		login := &shoal.Credentials{UserName: "cy", Password: []byte("pw"), RemoteAddr: connFrom{address: "198.51.100.1"}.RemoteAddr()}
		p, err := served.Authenticate(t.Context(), login)
		require.NoError(t, err)
		require.Equal(t, &shoal.ClientLimits{Connections: 3}, p.Limits)
		login.RemoteAddr = connFrom{address: "192.0.2.1"}.RemoteAddr()
		_, err = served.Authenticate(t.Context(), login)
		require.Error(t, err)
	})
}

func TestSlipsInLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, builtin.Config{})
		for text, want := range map[string]string{
			"users: {x: {networks: }}":                     "has no value",
			"users: {x: {networks: []}}":                   "has no value",
			"groups: {x: {networks: [192.0.2.0/33]}}":      "a network such as",
			"users: {x: {networks: ['192.0.2.1:1883']}}":   "a network such as",
			"users: {x: {limits: {connections: 0}}}":       "above 0",
			"users: {x: {limits: {connections: }}}":        "has no value",
			"users: {x: {limits: {conections: 2}}}":        "unknown key",
			"users: {x: {limits: {queued-bytes: 1 mile}}}": "such as 64MiB",
			"users: {x: {limits: 2}}":                      "must be a mapping",
			"name,password,connections\nx,pw,-1":           "connections must be",
			"name,password,networks\nx,pw,10.0.0.*":        "networks must have",
		} {
			_, err := r.Import(t.Context(), builtin.ImportOptions{}, files(text)...)
			require.ErrorContains(t, err, want, text)
		}
		for _, u := range []builtin.User{
			{Name: "x", Limits: builtin.Limits{QueuedBytes: -1}},
			{Name: "x", Networks: []netip.Prefix{{}}},
		} {
			_, _, err := r.Create(t.Context(), u, "")
			require.ErrorIs(t, err, fs.ErrInvalid)
		}
	})
}
