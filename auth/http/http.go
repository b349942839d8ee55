package http

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/auth/source"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/redact"
)

// service implements source.Source.
type service struct {
	cfg          Config
	reviewFields map[string]string // of requests to Config.ReviewURL
	transport    *http.Transport
	client       *http.Client
}

// judge is a service that is queried about each topic.
type judge struct{ *service }

var (
	_ source.Keyed    = (*service)(nil)
	_ source.Reviewer = (*service)(nil)
	_ source.Judge    = (*judge)(nil)
	_ io.Closer       = (*service)(nil)
)

// Close implements io.Closer.
func (s *service) Close() error {
	s.transport.CloseIdleConnections()
	return nil
}

// maxAnswer is the maximum size of a response body in bytes.
const maxAnswer = 4 << 20

// answer is the body of a response.
type answer struct {
	Result     string            `json:"result"`
	Name       string            `json:"name"`
	Superuser  bool              `json:"superuser"`
	Attributes map[string]string `json:"attributes"`
	Rules      json.RawMessage   `json:"rules"`
	Expires    int64             `json:"expires"`
}

func loginValues(q *source.Query) map[string]string {
	c := q.Credentials
	v := map[string]string{
		"name": q.Name, "user_name": c.UserName, "client_id": c.ClientID,
		"password": string(c.Password), "listener": c.Listener,
	}
	if c.RemoteAddr != nil {
		v["remote_ip"] = c.RemoteAddr.String()
		if host, _, err := net.SplitHostPort(v["remote_ip"]); err == nil {
			v["remote_ip"] = host
		}
	}
	if c.TLS != nil && len(c.TLS.PeerCertificates) > 0 {
		v["common_name"] = c.TLS.PeerCertificates[0].Subject.CommonName
	}
	return v
}

// Key implements source.Keyed. The response may depend on everything that is sent.
func (s *service) Key(q *source.Query) string {
	values := loginValues(q)
	delete(values, "password") // package source adds the password to the key itself
	var b strings.Builder
	for _, field := range slices.Sorted(maps.Keys(s.cfg.AuthFields)) {
		_, _ = fmt.Fprintf(&b, "%q", fill(s.cfg.AuthFields[field], values)) // never fails
	}
	return b.String()
}

// User implements source.Source.
func (s *service) User(ctx context.Context, q *source.Query) (*source.User, error) {
	values := loginValues(q)
	u, err := confirmed(ctx, values, func(values map[string]string) (*source.User, error) {
		status, body, err := s.ask(ctx, s.cfg.AuthURL, s.cfg.AuthFields, values)
		if err == nil && status == http.StatusNotFound && !s.cfg.Comqtt {
			return nil, source.ErrRefused // many services answer that for an unknown user
		}
		return s.user(s.cfg.AuthURL, status, body, err)
	})
	if err == nil && s.cfg.ReviewURL != "" {
		delete(values, "password")
		u.Data = values
	} else if err == nil && s.cfg.ExistsURL != "" {
		u.Data = cmp.Or(u.Name, q.Name)
	}
	return u, err
}

// probe replaces all values of a client in the request that confirms a failure.
const probe = "shoal-probe"

// errOutage marks the response with which a service says that it is down.
var errOutage = errors.New("the service is unavailable")

// confirmed calls ask with the values of a client. If that fails, it calls ask again with harmless
// values. If the service answers then, it is not down, and the client's input may have caused the
// failure: many services crash or close the connection on a long password.
func confirmed[V any](ctx context.Context, values map[string]string,
	ask func(values map[string]string) (V, error),
) (V, error) {
	v, err := ask(values)
	dial, isNet := errors.AsType[*net.OpError](err)
	if !isFailure(err) || ctx.Err() != nil || errors.Is(err, errOutage) ||
		isNet && dial.Op == "dial" {
		return v, err
	}
	harmless := maps.Clone(values)
	for _, name := range []string{
		"name", "user_name", "client_id", "password", "common_name", "topic",
	} {
		harmless[name] = probe
	}
	if _, again := ask(harmless); !isFailure(again) {
		err = fmt.Errorf("%w: %w", source.ErrRejected, err)
	}
	return v, err
}

// isFailure reports whether package source would count err as a failure of the service.
func isFailure(err error) bool {
	return err != nil && !errors.Is(err, source.ErrRefused) &&
		!errors.Is(err, source.ErrMalformed) && !errors.Is(err, source.ErrRejected)
}

// Review implements source.Reviewer. Without Config.ReviewURL, a client may stay unless ExistsURL
// says that its user is deleted.
func (s *service) Review(ctx context.Context, was *source.User) (*source.User, error) {
	if name, ok := was.Data.(string); ok {
		exists, err := s.UserExists(ctx, name)
		if err == nil && !exists {
			return nil, source.ErrUnknownUser
		}
		return was, err
	}
	values, ok := was.Data.(map[string]string)
	if !ok {
		return was, nil
	}
	u, err := confirmed(ctx, values, func(values map[string]string) (*source.User, error) {
		status, body, err := s.ask(ctx, s.cfg.ReviewURL, s.reviewFields, values)
		if err == nil && status == http.StatusNotFound { // also with Config.Comqtt
			err = s.unexpected(s.cfg.ReviewURL, status)
		}
		return s.user(s.cfg.ReviewURL, status, body, err)
	})
	if err == nil {
		u.Data = values
	}
	return u, err
}

// UserExists implements shoal.UserChecker. Only an explicit answer means that the user is deleted:
// 401, 403 and 404 may also be due to a wrong URL or header.
func (s *service) UserExists(ctx context.Context, name string) (bool, error) {
	if s.cfg.ExistsURL == "" {
		return false, errors.ErrUnsupported
	}
	fields := map[string]string{"name": "${name}"}
	if s.cfg.Comqtt {
		fields = map[string]string{"user": "${name}"}
	}
	values := map[string]string{"name": name}
	return confirmed(ctx, values, func(values map[string]string) (bool, error) {
		status, body, err := s.ask(ctx, s.cfg.ExistsURL, fields, values)
		switch answer := strings.TrimSpace(string(body)); {
		case errors.Is(err, errUnsendable):
			return false, fmt.Errorf("%w: %w", source.ErrRejected, err)
		case err != nil:
			return false, err
		case status == http.StatusGone, status == http.StatusOK && answer == "0":
			return false, nil
		case status == http.StatusOK, status == http.StatusNoContent:
			return true, nil
		}
		return false, s.unexpected(s.cfg.ExistsURL, status)
	})
}

// user returns the user in a response from the URL to. err is the error of the request.
func (s *service) user(to string, status int, body []byte, err error) (*source.User, error) {
	switch {
	case errors.Is(err, errUnsendable):
		return nil, fmt.Errorf("%w: %w", source.ErrRefused, err)
	case err != nil:
		return nil, err
	case s.cfg.Comqtt:
		if status >= http.StatusInternalServerError {
			return nil, s.unexpected(to, status)
		}
		if string(body) == "1" {
			return &source.User{Verified: true}, nil
		}
		return nil, source.ErrRefused
	}
	a, err := s.understand(to, status, body)
	if err != nil {
		return nil, err
	}
	switch a.Result {
	case "allow":
	case "deny":
		return nil, source.ErrRefused
	default:
		return nil, fmt.Errorf("http: %s: result is %q; it must be allow or deny",
			redact.URL(to), a.Result)
	}
	u := &source.User{
		Verified: true, Name: a.Name, Superuser: a.Superuser,
		Attributes: a.Attributes,
	}
	if a.Expires != 0 {
		u.Expires = time.Unix(a.Expires, 0)
	}
	if a.Rules != nil {
		rules, err := acl.ParseJSON(s.cfg.Source.Order, a.Rules)
		if err == nil {
			u.Rules, err = acl.Compile(s.cfg.Source.Order, rules)
		}
		if err != nil {
			return nil, fmt.Errorf("%w: http: %s: rules: %w", source.ErrMalformed,
				redact.URL(to), err)
		}
		u.HasRules = true
	}
	return u, nil
}

// Rules implements source.Source.
func (s *service) Rules(ctx context.Context, subject *source.Subject) (*acl.List, error) {
	if s.cfg.ACLURL == "" {
		return nil, nil
	}
	var invalid error // of rules that have arrived, which is no failure of the service
	list, err := confirmed(ctx, map[string]string{"name": subject.Name},
		func(values map[string]string) (*acl.List, error) {
			list, err := s.rules(ctx, values)
			if list != nil {
				invalid = err
				err = nil
			}
			return list, err
		})
	return list, cmp.Or(err, invalid)
}

func (s *service) rules(ctx context.Context, values map[string]string) (*acl.List, error) {
	status, body, err := s.ask(ctx, s.cfg.ACLURL, s.cfg.ACLFields, values)
	switch {
	case errors.Is(err, errUnsendable):
		return nil, nil
	case err != nil:
		return nil, err
	}
	switch {
	case refused(status), status == http.StatusNoContent:
		return nil, nil
	case status != http.StatusOK:
		return nil, s.unexpected(s.cfg.ACLURL, status)
	case bytes.HasPrefix(bytes.TrimSpace(body), []byte("<")): // the page of a router or firewall
		return nil, fmt.Errorf("http: %s: the answer is no JSON", redact.URL(s.cfg.ACLURL))
	}
	rules, err := acl.ParseJSON(s.cfg.Source.Order, body)
	if err != nil { // then Everybody does not allow anything either
		return acl.Nothing(), fmt.Errorf("http: %s: %w", redact.URL(s.cfg.ACLURL), err)
	}
	return acl.Compile(s.cfg.Source.Order, rules)
}

// Judge implements source.Judge.
func (j *judge) Judge(ctx context.Context, s *source.Subject,
	r *shoal.AccessRequest,
) (acl.Decision, error) {
	return confirmed(ctx, map[string]string{
		"name": s.Name, "user_name": s.UserName, "client_id": s.ClientID, "topic": r.Topic,
		"action": r.Action.String(),
		"qos":    strconv.Itoa(int(r.QoS)), "retain": strconv.FormatBool(r.Retain),
	}, func(values map[string]string) (acl.Decision, error) { return j.decide(ctx, values) })
}

func (j *judge) decide(ctx context.Context, values map[string]string) (acl.Decision, error) {
	status, body, err := j.ask(ctx, j.cfg.ACLURL, j.cfg.ACLFields, values)
	switch {
	case errors.Is(err, errUnsendable):
		return acl.Denied, nil
	case err != nil:
		return acl.Denied, err
	}
	a, err := j.understand(j.cfg.ACLURL, status, body)
	if errors.Is(err, source.ErrRefused) {
		return acl.Denied, nil
	}
	if err != nil {
		return acl.Denied, err
	}
	switch a.Result {
	case "allow":
		return acl.Allowed, nil
	case "deny":
		return acl.Denied, nil
	case "ignore":
		return acl.NoMatch, nil
	}
	return acl.Denied, fmt.Errorf("http: %s: result is %q; it must be allow, deny or ignore",
		redact.URL(j.cfg.ACLURL), a.Result)
}

// refused reports whether a status is a denial. 404 is none, because a router also gives it while
// the service is being deployed.
func refused(status int) bool {
	return status == http.StatusUnauthorized || status == http.StatusForbidden
}

// understand parses a response. It returns ErrRefused if the status refuses the client.
func (s *service) understand(url string, status int, body []byte) (*answer, error) {
	switch {
	case refused(status):
		return nil, source.ErrRefused
	case status == http.StatusNoContent:
		return &answer{Result: "allow"}, nil
	case status != http.StatusOK:
		return nil, s.unexpected(url, status)
	}
	var a answer
	if err := json.Unmarshal(body, &a); err != nil {
		return nil, fmt.Errorf("http: %s: the answer is no JSON object: %w", redact.URL(url), err)
	}
	return &a, nil
}

// unexpected returns the error for a status that is no answer.
func (s *service) unexpected(url string, status int) error {
	err := fmt.Errorf("http: %s: unexpected status %d %s", redact.URL(url), status,
		http.StatusText(status))
	switch {
	case status == http.StatusServiceUnavailable:
		return fmt.Errorf("%w: %w", err, errOutage)
	case status == http.StatusRequestTimeout, status == http.StatusTooManyRequests:
		return fmt.Errorf("%w: %w", source.ErrRejected, err)
	case status >= http.StatusBadRequest && status < http.StatusInternalServerError:
		// It may come from a router during a deployment, or from the service for a deleted user.
		return fmt.Errorf("%w: %w; %w", source.ErrRejected, err, errs.ErrAmbiguous)
	}
	return err
}

// errUnsendable means that a value from the client cannot be sent in this format.
var errUnsendable = errors.New("a value cannot be sent")

// ask sends a request and returns the response.
func (s *service) ask(
	ctx context.Context, to string, fields, values map[string]string,
) (status int, body []byte, err error) {
	r, err := s.request(ctx, to, fields, values)
	if err != nil {
		return 0, nil, err
	}
	answer, err := s.client.Do(r)
	if err != nil {
		// The text of err contains the query, which may include a password.
		if at, ok := errors.AsType[*url.Error](err); ok {
			err = at.Err
		}
		return 0, nil, fmt.Errorf("http: %s %s: %w", s.cfg.Method, redact.URL(to), err)
	}
	defer func() { _ = answer.Body.Close() }() // errors do not matter after reading
	body, err = io.ReadAll(io.LimitReader(answer.Body, maxAnswer+1))
	if err == nil && len(body) > maxAnswer {
		err = fmt.Errorf("the answer is larger than %d bytes", maxAnswer)
	}
	if err != nil {
		return 0, nil, fmt.Errorf("http: %s %s: %w", s.cfg.Method, redact.URL(to), err)
	}
	return answer.StatusCode, body, nil
}

func (s *service) request(ctx context.Context, to string, fields,
	values map[string]string,
) (*http.Request, error) {
	for name, v := range values {
		if !utf8.ValidString(v) {
			return nil, fmt.Errorf("%w: %s is not UTF-8", errUnsendable, name)
		}
	}
	filled := make(map[string]string, len(fields))
	query := make(url.Values, len(fields))
	for name, template := range fields {
		filled[name] = fill(template, values)
		query.Set(name, filled[name])
	}
	var body []byte
	contentType := ""
	switch {
	case s.cfg.Method == http.MethodGet:
		u, err := url.Parse(to)
		if err != nil {
			return nil, errors.New("http: the URL cannot be read")
		}
		own := u.Query()
		maps.Copy(own, query)
		u.RawQuery = own.Encode()
		to = u.String()
	case s.cfg.Form:
		body = []byte(query.Encode())
		contentType = "application/x-www-form-urlencoded"
	default:
		var err error
		body, err = json.Marshal(filled)
		if err != nil {
			return nil, fmt.Errorf("http: %w", err)
		}
		contentType = "application/json"
	}
	r, err := http.NewRequestWithContext(ctx, s.cfg.Method, to, bytes.NewReader(body))
	if err != nil {
		return nil, fmt.Errorf("http: Config.Method and URLs: %w", errors.Unwrap(err))
	}
	if contentType != "" {
		r.Header.Set("Content-Type", contentType)
	}
	for name, template := range s.cfg.Headers {
		v := fill(template, values)
		if strings.ContainsFunc(v, func(c rune) bool { return c < ' ' && c != '\t' || c == 0x7f }) {
			return nil, fmt.Errorf("%w: the header %s would have a control character",
				errUnsendable, name)
		}
		r.Header.Set(name, v)
	}
	return r, nil
}
