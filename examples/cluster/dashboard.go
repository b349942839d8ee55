package main

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/admin"
)

// serveDashboard serves the dashboard and the HTTP API, on another port if the address is in use.
// The link logs the operator in. shoalctl finds the token by itself, in a file in dir.
func serveDashboard(b *shoal.Broker, address, dir string, log *slog.Logger,
) (_ *http.Server, link string, err error) {
	file, err := filepath.Abs(filepath.Join(dir, "operator.token"))
	if err != nil {
		return nil, "", err
	}
	token, err := operatorToken(file)
	if err != nil {
		return nil, "", fmt.Errorf("%s: %w; delete the file to get a new token", file, err)
	}
	handler, err := admin.New(admin.Config{
		Broker: b, Tokens: []admin.Token{token}, TokenFile: file, Logger: log,
	})
	if err != nil {
		return nil, "", err
	}
	l, err := net.Listen("tcp", address)
	if err != nil {
		l, err = net.Listen("tcp", "127.0.0.1:0")
	}
	if err != nil {
		return nil, "", err
	}
	server := &http.Server{Handler: handler, ReadTimeout: 10 * time.Second}
	go func() { _ = server.Serve(l) }() // until server.Close
	return server, fmt.Sprintf("http://%s/#token=%s", l.Addr(), token.Secret), nil
}

// operatorToken reads the token from a file, which it creates at the first start.
func operatorToken(file string) (admin.Token, error) {
	text, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		text = []byte("shoal_" + rand.Text() + "\n") // shoalctl expects this prefix
		err = os.WriteFile(file, text, 0o600)
	}
	if err != nil {
		return admin.Token{}, err
	}
	secret := strings.TrimSpace(string(text))
	token := admin.Token{Name: "operator", Role: admin.RoleOperate, Secret: secret}
	return token, token.Validate()
}
