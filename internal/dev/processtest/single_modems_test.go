//go:build integration

package processtest

import (
	"bytes"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/programtest"
)

// These tests have OpenSSL as the authority and as the client, because devices do not use Go.

func openssl(t *testing.T, dir, args string) *exec.Cmd {
	t.Helper()
	if _, err := exec.LookPath("openssl"); err != nil && os.Getenv("SHOAL_REQUIRE_SERVERS") != "1" {
		t.Skip("openssl is not installed")
	}
	cmd := exec.CommandContext(t.Context(), "openssl", strings.Fields(args)...)
	cmd.Dir = dir
	return cmd
}

func runOpenSSL(t *testing.T, dir string, commands ...string) (last string) {
	t.Helper()
	for _, args := range commands {
		said, err := openssl(t, dir, args).CombinedOutput()
		require.NoError(t, err, "%s: %s", args, said)
		last = string(said)
	}
	return last
}

const (
	rsaCertificate = "req -x509 -newkey rsa:2048 -nodes -subj /CN=localhost -keyout rsa.key -out rsa.pem"
	rsaKeys        = "server-cert: rsa.pem, server-key: rsa.key"
)

func TestVersionsAndSuitesOfAListener(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	p := programtest.FreePorts(t, 3)
	runOpenSSL(t, dir, rsaCertificate)
	server := shoal.Start(t, "-conf", writeAt(t, filepath.Join(dir, "shoal.yml"), fmt.Sprintf(`
storage-way: 0
mqtt: {tcp: '127.0.0.1:%d', ws: '', http: '', tls: {%s}}
listeners:
  - address: 'tls://127.0.0.1:%d'
    tls: {min-version: 1.0, cipher-suites: [default, 'AES128-SHA:AES128-SHA256', TLS_RSA_WITH_AES_256_GCM_SHA384]}
  - {address: 'tls://127.0.0.1:%d', tls: {min-version: tlsv1.3}}
`, p[0], rsaKeys, p[1], p[2])))
	server.Await(t, started)
	for _, c := range []struct {
		version, suite uint16
		accepted       [3]bool
	}{
		{tls.VersionTLS13, 0, [3]bool{true, true, true}},
		{tls.VersionTLS12, tls.TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256, [3]bool{true, true, false}},
		{tls.VersionTLS12, tls.TLS_RSA_WITH_AES_128_CBC_SHA256, [3]bool{false, true, false}},
		{tls.VersionTLS12, tls.TLS_RSA_WITH_AES_256_GCM_SHA384, [3]bool{false, true, false}},
		{tls.VersionTLS10, tls.TLS_RSA_WITH_AES_128_CBC_SHA, [3]bool{false, true, false}},
		{tls.VersionTLS12, tls.TLS_RSA_WITH_3DES_EDE_CBC_SHA, [3]bool{false, false, false}},
	} {
		for i, accepted := range c.accepted {
			conn, err := tls.Dial("tcp", fmt.Sprint("127.0.0.1:", p[i]), &tls.Config{
				InsecureSkipVerify: true, MinVersion: c.version, MaxVersion: c.version,
				CipherSuites: []uint16{c.suite},
			})
			require.Equal(t, accepted, err == nil, "listener %d, %s: %v", i, tls.CipherSuiteName(c.suite), err)
			if accepted {
				requireConnack(t, conn)
				_ = conn.Close()
			}
		}
	}
	server.Await(t, "no cipher suite supported by both client and server")
}

func TestMistakesInHandshakeKeys(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	certificate(t, dir, "ec")
	for keys, says := range map[string]string{
		"min-version: 2":                          "write 1.0, 1.1, 1.2 or 1.3",
		"max-version: 1.1":                        "it is below min-version, TLS 1.2",
		"cipher-suites: [PSK-AES128-CCM8]":        "ECDHE-ECDSA-CHACHA20-POLY1305",
		"cipher-suites: [TLS_AES_128_GCM_SHA256]": "cannot be chosen",
		"cipher-suites: [DES-CBC3-SHA]":           "need an RSA key",
		"record-size: 10":                         "is not from 64 to 16384",
	} {
		status, _, said := shoal.Output(t, "", "-check", "-conf", writeAt(t, filepath.Join(dir, "x.yml"),
			"mqtt: {tls: {server-cert: ec.pem, server-key: ec.key, "+keys+"}}\n"))
		require.NotZero(t, status, keys)
		require.Contains(t, said, says)
	}
}

func TestRecordsStaySmall(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	p := programtest.FreePorts(t, 4)
	runOpenSSL(t, dir, rsaCertificate)
	shoal.Start(t, "-conf", writeAt(t, filepath.Join(dir, "shoal.yml"), fmt.Sprintf(`
storage-way: 0
mqtt: {tcp: '127.0.0.1:%d', ws: '', http: '', tls: {%s}}
listeners:
  - {address: 'tls://127.0.0.1:%d', tls: {record-size: 600}}
  - {address: 'tls://127.0.0.1:%d', tls: {record-size: 600}, trusted-proxies: [192.0.2.1]}
  - {address: 'tls://127.0.0.1:%d', tls: {record-size: 16KiB}}
`, p[0], rsaKeys, p[1], p[2], p[3]))).Await(t, started)
	const overhead = 24 // of AES-GCM in TLS 1.2
	for _, c := range []struct {
		port  int
		flags string
		limit int // 0: the records are larger than 2 kB
	}{
		{p[0], "-tls1_2", 0},
		{p[0], "-tls1_2 -maxfraglen 512", 512},
		{p[0], "-tls1_3 -maxfraglen 1024", 1024},
		{p[1], "-tls1_2", 600},
		{p[1], "-tls1_2 -maxfraglen 512", 512},
		{p[2], "-tls1_2", 600},
		{p[2], "-tls1_2 -maxfraglen 512", 512},
		{p[3], "-tls1_2 -maxfraglen 512", 0},
	} {
		largest := largestRecord(t, c.port, c.flags)
		if c.limit == 0 {
			require.Greater(t, largest, 2048, c)
		} else {
			require.InDelta(t, c.limit, largest, overhead, c)
		}
	}
}

// largestRecord lets OpenSSL receive many small messages at once, and returns the size of the
// largest record from the server, including those of the handshake.
func largestRecord(t *testing.T, port int, flags string) (largest int) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer func() { _ = l.Close() }()
	messages := strings.Repeat("\x30\x17\x00\x01t01234567890123456789", 500)
	cmd := openssl(t, "", "s_client -quiet -connect "+l.Addr().String()+" "+flags)
	cmd.Stdin = strings.NewReader(connect + "\x82\x06\x00\x01\x00\x01t\x00" + messages + "\xe0\x00")
	var got, records bytes.Buffer
	cmd.Stdout = &got
	require.NoError(t, cmd.Start())
	client, err := l.Accept()
	require.NoError(t, err)
	server, err := net.Dial("tcp", fmt.Sprint("127.0.0.1:", port))
	require.NoError(t, err)
	require.NoError(t, server.SetDeadline(time.Now().Add(time.Minute)))
	go func() { _, _ = io.Copy(server, client) }()
	// The end is a reset if OpenSSL answers the server's close_notify before the server has closed.
	_, err = io.Copy(io.MultiWriter(&records, client), server)
	if err != nil {
		require.ErrorIs(t, err, syscall.ECONNRESET)
	}
	require.NoError(t, cmd.Wait())
	_, _ = client.Close(), server.Close()
	require.True(t, strings.HasSuffix(got.String(), messages), "%d bytes", got.Len())
	for records.Len() > 0 {
		header := records.Next(5)
		largest = max(largest, len(records.Next(int(header[3])<<8|int(header[4]))))
	}
	return largest
}

func TestRevocationListOfVersion1(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	port := programtest.FreePorts(t, 1)[0]
	writeAt(t, filepath.Join(dir, "index"), "")
	writeAt(t, filepath.Join(dir, "ca.cnf"), "[ca]\ndefault_ca=a\n[a]\ndatabase=index\n"+
		"certificate=rsa.pem\nprivate_key=rsa.key\ndefault_md=sha256\ndefault_crl_days=1\n")
	runOpenSSL(t, dir, rsaCertificate)
	for i, name := range []string{"good", "lost"} {
		runOpenSSL(t, dir,
			fmt.Sprintf("req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=%s "+
				"-keyout %[1]s.key -out %[1]s.csr", name),
			fmt.Sprintf("x509 -req -in %s.csr -CA rsa.pem -CAkey rsa.key -set_serial %d -out %[1]s.pem",
				name, i+1))
	}
	require.Contains(t, runOpenSSL(t, dir, "ca -config ca.cnf -revoke lost.pem",
		"ca -config ca.cnf -gencrl -out crl.pem", "crl -in crl.pem -text -noout"), "Version 1")
	server := shoal.Start(t, "-log-connections", "-conf", writeAt(t, filepath.Join(dir, "shoal.yml"),
		fmt.Sprintf("storage-way: 0\nmqtt: {tcp: '127.0.0.1:%d', ws: '', http: '', "+
			"tls: {%s, ca-cert: rsa.pem, crl: [crl.pem]}}\n", port, rsaKeys)))
	server.Await(t, started)
	dial := func(name string) *tls.Conn {
		pair, err := tls.LoadX509KeyPair(filepath.Join(dir, name+".pem"), filepath.Join(dir, name+".key"))
		require.NoError(t, err)
		c, err := tls.Dial("tcp", fmt.Sprint("127.0.0.1:", port),
			&tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{pair}})
		require.NoError(t, err) // in TLS 1.3 the answer to the certificate comes later
		t.Cleanup(func() { _ = c.Close() })
		return c
	}
	requireConnack(t, dial("good"))
	server.Await(t, "client connected")
	_, err := dial("lost").Read(make([]byte, 1))
	require.ErrorContains(t, err, "bad certificate")
	server.Await(t, "certificate 2 is revoked")
}
