package webhook

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"os"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/internal/delivery"
)

// The names of headers.
const (
	headerBridge    = "Shoal-Bridge"
	headerBatch     = "Shoal-Batch"
	headerSignature = "Shoal-Signature"
)

// sender sends batches, one at a time.
type sender struct {
	cfg    *Config
	h      *shoal.BridgeHost
	client *http.Client
	failed request // the last one, unless it was accepted or refused
}

// request is what is sent for a batch.
type request struct {
	messages []identity
	id       string
	body     []byte
}

// identity tells the messages of a subscription apart.
type identity struct {
	id    [16]byte
	topic string
}

func newSender(cfg *Config, h *shoal.BridgeHost) *sender {
	transport := &http.Transport{
		Proxy: http.ProxyFromEnvironment, TLSClientConfig: cfg.TLS.Clone(), ForceAttemptHTTP2: true,
		TLSHandshakeTimeout: cfg.Timeout, IdleConnTimeout: time.Minute, MaxIdleConns: 1,
		MaxResponseHeaderBytes: 64 << 10,
	}
	return &sender{cfg: cfg, h: h, client: &http.Client{
		Transport: transport,
		Timeout:   cfg.Timeout,
		CheckRedirect: func(*http.Request, []*http.Request) error {
			return http.ErrUseLastResponse
		},
	}}
}

func (s *sender) close() { s.client.CloseIdleConnections() }

// Send implements delivery.Sink. A batch that is repeated has the same request.
func (s *sender) Send(ctx context.Context, batch []shoal.Message) (invalid []error, _ error) {
	r := request{messages: make([]identity, len(batch))}
	for i := range batch {
		r.messages[i] = identity{batch[i].ID(), batch[i].TopicName}
	}
	if slices.Equal(r.messages, s.failed.messages) {
		r = s.failed
	} else {
		r.id = rand.Text()
		r.body = s.body(batch)
	}
	s.failed = request{}
	failure := s.post(ctx, r.body, r.id)
	if failure != nil && failure.TooLarge && s.truncate(&r, batch) {
		failure = s.post(ctx, r.body, r.id)
	}
	if failure == nil {
		return nil, nil
	}
	if failure.Kind != delivery.Refused {
		s.failed = r
	}
	return nil, failure
}

// truncate replaces the request for a single event by one without the payload of its message. It
// returns false for any other batch.
func (s *sender) truncate(r *request, batch []shoal.Message) bool {
	m := batch[0]
	if len(batch) > 1 || m.TopicName != s.h.Topic(eventTopic) {
		return false
	}
	m.Payload, _ = delivery.Truncate(m.Payload)
	if m.Payload == nil {
		return false
	}
	r.id = rand.Text()
	r.body = s.body([]shoal.Message{m})
	return true
}

// finishTime is how long a bridge that is stopped waits for the response to the last request.
const finishTime = 3 * time.Second

// post sends a request. It returns nil if that is accepted.
func (s *sender) post(ctx context.Context, text []byte, id string) *delivery.Error {
	// The request continues for a while after ctx has ended. A cancelled request may have been
	// accepted, and would be sent again.
	req, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	stop := context.AfterFunc(ctx, func() {
		select {
		case <-time.After(finishTime):
			cancel()
		case <-req.Done():
		}
	})
	defer stop()
	var connected atomic.Bool
	traced := httptrace.WithClientTrace(req, &httptrace.ClientTrace{
		GetConn: func(string) { connected.Store(false) },
		GotConn: func(httptrace.GotConnInfo) { connected.Store(true) },
	})
	r, err := http.NewRequestWithContext(traced, http.MethodPost, s.cfg.URL, bytes.NewReader(text))
	if err != nil { // does not happen, because validate has parsed it
		return &delivery.Error{Err: errors.New("webhook: the URL cannot be used")}
	}
	if s.cfg.Header != nil {
		r.Header = s.cfg.Header.Clone()
	}
	r.Header.Set("Content-Type", s.cfg.ContentType)
	r.Header.Set(headerBridge, s.h.Name())
	r.Header.Set(headerBatch, id)
	if s.cfg.Secret != "" {
		r.Header.Set(headerSignature, sign(s.cfg.Secret, time.Now(), text))
	}
	resp, err := s.client.Do(r)
	if err != nil {
		// err itself contains the URL, whose path and query are often the secret of a webhook.
		failure := &delivery.Error{Err: fmt.Errorf("webhook: %s: %w", r.URL.Host, errors.Unwrap(err))}
		switch {
		case !connected.Load():
		case os.IsTimeout(err):
			failure.Kind = delivery.TimedOut
		default: // the server may have crashed on the request
			failure.Kind = delivery.Failed
		}
		return failure
	}
	defer func() { _ = resp.Body.Close() }()
	said, _ := io.ReadAll(io.LimitReader(resp.Body, 512)) // only for people; the status decides
	_, _ = io.CopyN(io.Discard, resp.Body, 64<<10)        // so that the connection can be reused
	return judge(resp, said)
}

// judge returns the meaning of a response, which is nil for success; see the package documentation.
func judge(resp *http.Response, said []byte) *delivery.Error {
	if resp.StatusCode >= 200 && resp.StatusCode < 300 {
		return nil
	}
	return &delivery.Error{
		Kind:       kindOf(resp.StatusCode),
		Err:        fmt.Errorf("webhook: the server answers %s: %.200q", resp.Status, said),
		TooLarge:   resp.StatusCode == http.StatusRequestEntityTooLarge,
		RetryAfter: retryAfter(resp.Header.Get("Retry-After"), time.Now()),
	}
}

func kindOf(status int) delivery.Kind {
	switch status {
	case http.StatusBadRequest, http.StatusConflict, http.StatusRequestEntityTooLarge,
		http.StatusUnprocessableEntity:
		return delivery.Refused
	case http.StatusRequestTimeout, http.StatusGatewayTimeout:
		return delivery.TimedOut
	case http.StatusUnauthorized, http.StatusMethodNotAllowed, http.StatusProxyAuthRequired,
		http.StatusTooManyRequests, http.StatusBadGateway, http.StatusServiceUnavailable:
		return delivery.Unavailable
	}
	if status < http.StatusBadRequest {
		return delivery.Unavailable
	}
	return delivery.Failed
}

// retryAfter parses the header Retry-After: seconds or a date.
func retryAfter(value string, now time.Time) time.Duration {
	if seconds, err := strconv.ParseUint(value, 10, 31); err == nil {
		return time.Duration(seconds) * time.Second //nolint:gosec // of 31 bits
	}
	if at, err := http.ParseTime(value); err == nil {
		return max(0, at.Sub(now))
	}
	return 0
}
