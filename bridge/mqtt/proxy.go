package mqtt

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"

	"golang.org/x/net/http/httpproxy"
	"golang.org/x/net/proxy"
)

// NoProxy is the value of [Config].Proxy that ignores the environment.
const NoProxy = "none"

var proxyPorts = map[string]string{"http": "80", "https": "443", "socks5": "1080", "socks5h": "1080"}

var errProxyURL = errors.New("write the proxy as http://host:port, https://host:port or socks5://host:port")

func parseProxy(text string) (*url.URL, error) {
	u, err := url.Parse(text)
	// The error would quote the URL, which may contain a password.
	if err != nil || proxyPorts[u.Scheme] == "" || u.Hostname() == "" {
		return nil, errProxyURL
	}
	return u, nil
}

// proxyFor returns the proxy for an endpoint, or nil. setting is Config.Proxy.
func proxyFor(e endpoint, setting string) (*url.URL, error) {
	if setting == NoProxy {
		return nil, nil //nolint:nilnil // no proxy, as in package http
	}
	if setting != "" {
		return parseProxy(setting)
	}
	env := httpproxy.FromEnvironment()
	var own string // web proxies rarely allow the ports of plain MQTT
	if e.isWebSocket && e.isTLS {
		own = env.HTTPSProxy
	} else if e.isWebSocket {
		own = env.HTTPProxy
	}
	env.HTTPSProxy = cmp.Or(own, os.Getenv("ALL_PROXY"), os.Getenv("all_proxy"))
	// This applies NO_PROXY, and leaves out localhost and the loopback addresses.
	u, err := env.ProxyFunc()(&url.URL{Scheme: "https", Host: e.hostPort})
	if err != nil || u == nil {
		return nil, err
	}
	return parseProxy(u.String())
}

// dialTCP connects to an endpoint, directly or through its proxy.
func dialTCP(ctx context.Context, e endpoint, setting string) (net.Conn, error) {
	via, err := proxyFor(e, setting)
	if err != nil {
		return nil, err
	}
	if via == nil {
		return new(net.Dialer).DialContext(ctx, "tcp", e.hostPort)
	}
	nc, err := dialThrough(ctx, via, e.hostPort)
	if err != nil {
		return nil, fmt.Errorf("the proxy %s: %w", via.Host, err)
	}
	return nc, nil
}

func dialThrough(ctx context.Context, via *url.URL, target string) (net.Conn, error) {
	address := net.JoinHostPort(via.Hostname(), cmp.Or(via.Port(), proxyPorts[via.Scheme]))
	nc, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err == nil && via.Scheme == "https" {
		cfg := &tls.Config{MinVersion: tls.VersionTLS12, ServerName: via.Hostname()}
		nc, err = addLayer(ctx, nc, startTLS(ctx, cfg))
	}
	if err != nil {
		return nil, err
	}
	if via.Scheme == "http" || via.Scheme == "https" {
		return addLayer(ctx, nc, startTunnel(via, target))
	}
	return addLayer(ctx, nc, startSOCKS(via, target))
}

// maxProxyAnswer limits the status line and the header of a proxy's answer.
const maxProxyAnswer = 64 << 10

// startTunnel asks an HTTP proxy for a connection to a host and a port.
func startTunnel(via *url.URL, target string) layer {
	return func(nc net.Conn) (net.Conn, error) {
		request := &http.Request{
			Method: http.MethodConnect, URL: &url.URL{Opaque: target}, Host: target,
			Header: make(http.Header),
		}
		if user := via.User; user != nil {
			password, _ := user.Password()
			request.Header.Set("Proxy-Authorization",
				"Basic "+base64.StdEncoding.EncodeToString([]byte(user.Username()+":"+password)))
		}
		if err := request.Write(nc); err != nil {
			return nil, err
		}
		// The buffer takes nothing from the tunnel, because the client speaks first there.
		reader := bufio.NewReader(io.LimitReader(nc, maxProxyAnswer))
		answer, err := http.ReadResponse(reader, request) //nolint:bodyclose // its body is the tunnel
		if err != nil {
			return nil, err
		}
		if answer.StatusCode/100 != 2 {
			return nil, fmt.Errorf("it answers CONNECT with %.100q", answer.Status)
		}
		return nc, nil
	}
}

// startSOCKS is startTunnel for SOCKS 5. The proxy resolves the name of the host.
func startSOCKS(via *url.URL, target string) layer {
	return func(nc net.Conn) (net.Conn, error) {
		dialer, err := proxy.FromURL(via, dialled{nc})
		if err != nil {
			return nil, err
		}
		return dialer.Dial("tcp", target)
	}
}

// dialled is a proxy.Dialer for a connection that exists already.
type dialled struct{ nc net.Conn }

func (d dialled) Dial(_, _ string) (net.Conn, error) { return d.nc, nil }
