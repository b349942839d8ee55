package file_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth"
	"github.com/shoalmq/shoal/auth/file"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

func connect(t *testing.T, b *shoal.Broker, name, password string) *mqtttest.Client {
	t.Helper()
	conn, err := b.Dial(t.Context())
	require.NoError(t, err)
	c := mqtttest.New(t, conn, packets.V5)
	p := &packets.Connect{ClientID: "c-" + name, CleanStart: true}
	if name != "" {
		p.UserName = packets.Some(name)
		p.Password = []byte(password)
	}
	c.Connect(p)
	return c
}

// TestRevokedUsersAreDisconnected checks that exactly those clients are disconnected whose user was
// removed from the file or has another password, also in combination with a ledger and auth.First.
func TestRevokedUsersAreDisconnected(t *testing.T) {
	x, y := hash(t, "x"), hash(t, "y")
	const rules = "rules: [{allow: both, topic: t}]\n"
	path := write(t, "", rules+"anonymous: true\nusers:\n  ann: {password: '"+x+"'}\n  bob: {password: '"+x+
		"'}\n  cat: {password: '"+x+"'}\n")
	users := open(t, file.Config{Path: path})
	blacklist := write(t, "", "auth: []\n")
	ledger, err := file.NewLedger(file.LedgerConfig{Path: blacklist, Next: auth.First(users)})
	require.NoError(t, err)
	defer func() { require.NoError(t, ledger.Close()) }()
	b, err := shoal.New(shoal.WithAuthenticator(ledger))
	require.NoError(t, err)
	require.NoError(t, b.Start(t.Context()))
	defer func() { require.NoError(t, b.Shutdown(t.Context())) }()
	ann, bob, cat := connect(t, b, "ann", "x"), connect(t, b, "bob", "x"), connect(t, b, "cat", "x")
	nobody := connect(t, b, "", "")

	write(t, path, rules+"users:\n  bob: {password: '"+y+"'}\n  cat: {password: '"+x+"'}\n")
	d := ann.ExpectDisconnect(packets.NotAuthorized)
	require.Contains(t, d.Properties.ReasonString.Value, "deleted")
	d = bob.ExpectDisconnect(packets.NotAuthorized)
	require.Contains(t, d.Properties.ReasonString.Value, "password")
	nobody.ExpectDisconnect(packets.NotAuthorized)
	require.False(t, cat.Publish(1, "t", "stays").IsError())

	write(t, blacklist, "auth:\n  - {username: cat, allow: false}\n")
	cat.ExpectDisconnect(packets.AdministrativeAction) // DISCONNECT knows no Banned
}

// TestReviewOfLedger checks which changes of a ledger disconnect clients.
func TestReviewOfLedger(t *testing.T) {
	const was = `
users:
  ann: {password: x}
auth:
  - {username: bob, password: y, allow: true}
  - {username: "*", remote: "10.*", allow: true}
`
	path := write(t, "", was)
	l, err := file.NewLedger(file.LedgerConfig{Path: path, NoWatch: true})
	require.NoError(t, err)
	who := make(map[string]*shoal.Principal)
	for name, password := range map[string]string{"ann": "x", "bob": "y", "cat": "whatever"} {
		c := user(name, password)
		c.RemoteAddr = address("10.0.0.1:5")
		who[name], err = l.Authenticate(t.Context(), c)
		require.NoError(t, err)
	}
	for _, tc := range []struct {
		now  string
		stay []string
	}{
		{was + "# the same\n", []string{"ann", "bob", "cat"}},
		{"users: {ann: {password: z}}\nauth: [{username: bob, password: y, allow: true}]", []string{"bob"}},
		{"users: {ann: {password: x, disallow: true}}", nil},
		{"auth: [{remote: '10.*', allow: true}]", []string{"ann", "bob", "cat"}},
		{"auth: [{username: bob, allow: false}, {allow: true}]", []string{"ann", "cat"}},
	} {
		write(t, path, tc.now)
		require.NoError(t, l.Reload())
		var stay []string
		for _, name := range []string{"ann", "bob", "cat"} {
			if l.Review(t.Context(), who[name]) == nil {
				stay = append(stay, name)
			}
		}
		require.Equal(t, tc.stay, stay, tc.now)
	}
}

type address string

func (address) Network() string  { return "tcp" }
func (a address) String() string { return string(a) }
