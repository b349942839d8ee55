//go:build integration

package processtest

import (
	"cmp"
	"context"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha512"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"flag"
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/packets"
)

var (
	stormDevices  = flag.Int("storm", 0, "run TestStormOfHandshakes with so many devices")
	stormPatience = flag.Duration("storm-patience", 30*time.Second, "after which a device tries again")
)

// storm has the files of brokers with an RSA key of 4,096 bits.
type storm struct {
	dir    string
	client *tls.Config
	// iterations is that of the devices' password hashes, or 0 if they have no passwords.
	iterations int
}

// TestStormOfHandshakes lets all devices connect at once. It compares the CPU time with that of the
// same logins in turn, and the time with that of mosquitto, if that is installed. Linux only.
func TestStormOfHandshakes(t *testing.T) {
	if *stormDevices == 0 {
		t.Skip("make storm runs it")
	}
	s := newStorm(t)
	for name, iterations := range map[string]int{"anonymous": 0, "slow hashes": 30_000} {
		s.iterations = iterations
		t.Run(name, func(t *testing.T) {
			s.writePasswords(t)
			var shoal time.Duration
			t.Run("Shoal", func(t *testing.T) { shoal = s.measureSingle(t) })
			t.Run("mosquitto", func(t *testing.T) { assert.Less(t, shoal, s.measureMosquitto(t)) })
			t.Run("three nodes", s.measureFailover)
		})
	}
}

func newStorm(t *testing.T) *storm {
	t.Helper()
	s := &storm{dir: t.TempDir()}
	key, err := rsa.GenerateKey(rand.Reader, 4096)
	require.NoError(t, err)
	template := &x509.Certificate{IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	require.NoError(t, err)
	certificate := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	writeAt(t, s.file("cert"), string(certificate))
	writeAt(t, s.file("key"),
		string(pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)})))
	s.client = &tls.Config{RootCAs: x509.NewCertPool(), CurvePreferences: []tls.CurveID{tls.X25519}}
	s.client.RootCAs.AppendCertsFromPEM(certificate)
	return s
}

func (s *storm) file(name string) string { return filepath.Join(s.dir, name) }

// calmLogins is the number of further devices, with which the cost of one login is measured.
const calmLogins = 200

// writePasswords gives each device its name as its password, so that no proof can be cached.
func (s *storm) writePasswords(t *testing.T) {
	t.Helper()
	if s.iterations == 0 {
		return
	}
	lines := make([]string, *stormDevices+calmLogins)
	salt := []byte("twelve bytes")
	encode := base64.StdEncoding.EncodeToString
	var all sync.WaitGroup
	for i := range lines {
		all.Go(func() {
			name := fmt.Sprint("device-", i)
			hash, err := pbkdf2.Key(sha512.New, name, salt, s.iterations, sha512.Size)
			if assert.NoError(t, err) {
				lines[i] = fmt.Sprintf("%s:$7$%d$%s$%s\n", name, s.iterations, encode(salt), encode(hash))
			}
		})
	}
	all.Wait()
	writeAt(t, s.file("passwords"), strings.Join(lines, ""))
}

func (s *storm) shoalFlags(t *testing.T) []string {
	t.Helper()
	flags := []string{"-data-dir", t.TempDir(), "-http", "", "-conf", writeAt(t, s.file("shoal.yml"),
		fmt.Sprintf("mqtt: {tls: {server-cert: %s, server-key: %s}}\n", s.file("cert"), s.file("key")))}
	if s.iterations > 0 {
		flags = append(flags, "-password-file", s.file("passwords"))
	}
	return flags
}

func (s *storm) measureSingle(t *testing.T) time.Duration {
	t.Helper()
	ports := programtest.FreePorts(t, 1)
	p := shoal.Start(t, append(s.shoalFlags(t), "-ws", "", "-tcp", fmt.Sprint("127.0.0.1:", ports[0]))...)
	p.Await(t, started)
	took, ratio := s.measure(t, ports, []int{p.PID()}, func() {})
	assert.LessOrEqual(t, ratio, 1.2)
	return took
}

func (s *storm) measureMosquitto(t *testing.T) time.Duration {
	t.Helper()
	program, err := exec.LookPath("mosquitto")
	if err != nil {
		t.Skip(err)
	}
	ports := programtest.FreePorts(t, 1)
	conf := fmt.Sprintf("user root\nconnection_messages false\nset_tcp_nodelay true\n"+
		"listener %d 127.0.0.1\ncertfile %s\nkeyfile %s\n", ports[0], s.file("cert"), s.file("key"))
	if s.iterations > 0 {
		conf += "password_file " + s.file("passwords") + "\n"
	} else {
		conf += "allow_anonymous true\n"
	}
	p := programtest.StartCommand(t, exec.CommandContext(t.Context(), program, "-c", writeAt(t, s.file("conf"), conf)))
	p.Await(t, "running")
	took, _ := s.measure(t, ports, []int{p.PID()}, func() {})
	return took
}

// measureFailover starts the storm when the leader is killed, which has the sessions of the
// devices.
func (s *storm) measureFailover(t *testing.T) {
	members := newMembers(t, 3, s.shoalFlags(t)...)
	startAll(t, members)
	a, b := members[1], members[2]
	_, ratio := s.measure(t, []int{a.tcp, b.tcp}, []int{a.PID(), b.PID()}, func() {
		s.connectAll(t, 0, *stormDevices, 8, []int{members[0].tcp})
		members[0].Kill()
	})
	assert.LessOrEqual(t, ratio, 1.2)
	for _, m := range members[1:] {
		lost := strings.Count(strings.Join(m.Lines(), "\n"), "not serving clients")
		assert.LessOrEqual(t, lost, 1, "%s may lose its lease only with the leader", m.name)
	}
}

// measure returns how long the storm takes, and its CPU time divided by that of calm logins.
func (s *storm) measure(t *testing.T, ports, pids []int, prepare func()) (took time.Duration, ratio float64) {
	t.Helper()
	seconds := func() (sum float64) {
		for _, used := range cpuOf(t, pids) {
			sum += used / 1e6
		}
		return sum
	}
	before := seconds()
	s.connectAll(t, *stormDevices, calmLogins, 8, ports)
	calm := (seconds() - before) * float64(*stormDevices) / calmLogins
	prepare()
	before = seconds()
	began := time.Now()
	failed := s.connectAll(t, 0, *stormDevices, *stormDevices, ports)
	took = time.Since(began)
	used := seconds() - before
	t.Logf("all are in after %.1f s and %d further attempts, with %.1f s of CPU: %.2f times that of calm logins",
		took.Seconds(), failed, used, used/calm)
	return took, used / calm
}

// connectAll connects n devices, so many at a time, and returns the number of failed attempts.
func (s *storm) connectAll(t *testing.T, first, n, together int, ports []int) int64 {
	t.Helper()
	var failed atomic.Int64
	var all sync.WaitGroup
	for offset := range together {
		all.Go(func() {
			for i := first + offset; i < first+n; i += together {
				for !s.connect(t, fmt.Sprint("device-", i), ports[i%len(ports)]) {
					failed.Add(1)
					time.Sleep(time.Second)
				}
			}
		})
	}
	all.Wait()
	return failed.Load()
}

// connect reports whether a device was accepted. It stays connected until the test ends.
func (s *storm) connect(t *testing.T, name string, port int) bool {
	ctx, cancel := context.WithTimeout(t.Context(), *stormPatience)
	defer cancel()
	c, err := (&tls.Dialer{Config: s.client}).DialContext(ctx, "tcp", fmt.Sprint("127.0.0.1:", port))
	if err != nil {
		return false
	}
	p := &packets.Connect{
		ProtocolVersion: packets.V311, ClientID: name, Will: &packets.Will{TopicName: "status/" + name},
	}
	if s.iterations > 0 {
		p.UserName = packets.Some(name)
		p.Password = []byte(name)
	}
	deadline, _ := ctx.Deadline()
	b, err := p.Append(nil, packets.V311)
	if err := cmp.Or(err, c.SetDeadline(deadline)); err != nil {
		t.Error(err)
		return false
	}
	_, _ = c.Write(b) // if this fails, so does the read
	answer, _ := packets.Read(c, packets.V311, 1<<10)
	if ack, ok := answer.(*packets.ConnAck); !ok || ack.ReasonCode != packets.Success {
		_ = c.Close() // the attempt has failed anyway
		return false
	}
	t.Cleanup(func() { _ = c.Close() })
	return true
}
