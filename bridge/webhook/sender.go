package webhook

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	mathrand "math/rand/v2"
	"net/http"
	"strconv"
	"time"

	"github.com/shoalmq/shoal"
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
	away   bool      // the last response did not complete a batch
	warned time.Time // when a dropped message was logged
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

// deliver sends a batch until the server has accepted or refused each item, or ctx ends.
func (s *sender) deliver(ctx context.Context, items []item) error {
	verdict, err := s.insist(ctx, items)
	switch {
	case err != nil:
		return err
	case verdict == taken:
		for i := range items {
			items[i].message.Acknowledge()
		}
	case len(items) == 1:
		items[0].message.Refuse()
	default:
		half := len(items) / 2
		if err := s.deliver(ctx, items[:half]); err != nil {
			return err
		}
		return s.deliver(ctx, items[half:])
	}
	return nil
}

// insist sends a batch repeatedly until there is a final response or ctx ends.
func (s *sender) insist(ctx context.Context, items []item) (verdict, error) {
	text, id := s.body(items), rand.Text()
	for pause := s.cfg.RetryFirst; ; pause = min(2*pause, s.cfg.RetryLongest) {
		a := s.post(ctx, text, id)
		if a.verdict == refused && len(items) == 1 {
			a = s.confirm(ctx, a, text, id)
		}
		if a.verdict != undecided {
			s.isBack(a, len(items))
			return a.verdict, nil
		}
		if ctx.Err() != nil {
			return undecided, ctx.Err()
		}
		wait := min(max(a.retryAfter, pause/2+mathrand.N(pause/2+1)), s.cfg.RetryLongest)
		s.isAway(a, wait)
		select {
		case <-time.After(wait):
		case <-ctx.Done():
			return undecided, ctx.Err()
		}
	}
}

// confirm checks the refusal of a single item, which would drop it. If an empty batch gets the same
// response, the server refuses every request, as a port with TLS does with plain HTTP.
func (s *sender) confirm(ctx context.Context, refusal answer, text []byte, id string) answer {
	empty := s.post(ctx, s.body(nil), rand.Text())
	switch {
	case empty.status == refusal.status && empty.length == refusal.length:
		return answer{err: fmt.Errorf("%w; it answers the same to an empty batch, so check the URL "+
			"(https or http?) and the headers", refusal.err)}
	case empty.verdict == undecided && empty.status != http.StatusInternalServerError:
		return empty // 500 may only mean that the server does not expect an empty batch
	}
	return s.post(ctx, text, id) // the server may have been repaired since the refusal
}

func (s *sender) isAway(a answer, wait time.Duration) {
	if !s.away {
		s.h.Logger().Warn("the webhook's server does not accept requests; the bridge keeps trying, and messages wait in its session",
			"error", a.err, "pause", wait)
	}
	s.away = true
}

func (s *sender) isBack(a answer, items int) {
	if s.away {
		s.h.Logger().Info("the webhook's server accepts requests again")
	}
	s.away = false
	switch {
	case a.verdict != refused:
	case items == 1 && time.Since(s.warned) > time.Minute:
		s.warned = time.Now()
		s.h.Logger().Warn("the webhook's server refuses a message, which is dropped; "+
			"this is logged once a minute at most", "error", a.err)
	default:
		s.h.Logger().Debug("the webhook's server refuses a batch", "items", items, "error", a.err)
	}
}

// verdict is the meaning of a response for the batch.
type verdict int

const (
	undecided verdict = iota // the request is sent again
	taken
	refused
)

// answer is the result of a request.
type answer struct {
	verdict    verdict
	err        error
	retryAfter time.Duration
	// status and length identify an error response. Its text is not compared, because it often has
	// the time or the ID of the request.
	status, length int
}

// finishTime is how long a bridge that is stopped waits for the response to the last request.
const finishTime = 3 * time.Second

// post sends a request.
func (s *sender) post(ctx context.Context, text []byte, id string) answer {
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
	r, err := http.NewRequestWithContext(req, http.MethodPost, s.cfg.URL, bytes.NewReader(text))
	if err != nil {
		return answer{err: errors.New("webhook: the URL cannot be used")} // does not happen, because validate has parsed it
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
		return answer{err: fmt.Errorf("webhook: %s: %w", r.URL.Host, errors.Unwrap(err))}
	}
	defer func() { _ = resp.Body.Close() }()
	said, _ := io.ReadAll(io.LimitReader(resp.Body, 512)) // only for the log; the status decides
	_, _ = io.CopyN(io.Discard, resp.Body, 64<<10)        // so that the connection can be reused
	return judge(resp, said)
}

// judge returns the meaning of a response; see the package documentation.
func judge(resp *http.Response, said []byte) answer {
	if resp.StatusCode >= 200 && resp.StatusCode < 300 {
		return answer{verdict: taken}
	}
	a := answer{err: fmt.Errorf("webhook: the server answers %s: %.200q", resp.Status, said)}
	a.status, a.length = resp.StatusCode, len(said)
	switch resp.StatusCode {
	case http.StatusBadRequest, http.StatusConflict, http.StatusRequestEntityTooLarge,
		http.StatusUnprocessableEntity:
		a.verdict = refused
	default:
		a.retryAfter = retryAfter(resp.Header.Get("Retry-After"), time.Now())
	}
	return a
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
