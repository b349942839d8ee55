package admin

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/operate/adminapi"
)

// The limits of requests.
const (
	maxBody        = 1 << 20 // bytes of JSON
	requestTimeout = 30 * time.Second
	stallTimeout   = time.Minute // for a client that neither sends nor reads
)

// route describes a method and a path. The OpenAPI document is generated from the routes.
type route struct {
	pattern string
	role    Role
	summary string
	// action is the name in the audit log, or "" for a request that is not logged.
	action string
	// statistics says that the response has only numbers about the nodes.
	statistics bool
	// comqttList says that Config.OpenComqttLists applies.
	comqttList bool
	// long says that the request has no timeout, and takes one of the places in longRequests.
	long  bool
	looks looking
	// consumes and produces are the media types of bodies that are not one JSON value. The handler
	// reads or writes them itself.
	consumes, produces string

	in, out reflect.Type
}

// ours reports whether a path belongs to Shoal's own API. Those of comqtt ignore unknown
// parameters, and their errors are JSON strings.
func ours(path string) bool { return strings.Contains(path, adminapi.Prefix+"/") }

// hasBody reports whether the parameters are in a JSON body, and not in the query.
func (rt *route) hasBody() bool {
	return rt.consumes == "" && strings.HasPrefix(rt.pattern, "P") &&
		slices.ContainsFunc(adminapi.Fields(rt.in),
			func(f adminapi.Field) bool { return !f.InPath })
}

// nothing is a request without parameters, or a response without contents.
type nothing struct{}

// call is a request that is being answered.
type call struct {
	w       http.ResponseWriter
	r       *http.Request
	route   *route
	who     caller
	written bool // the handler has begun the response itself

	// These belong to checkAgain.
	h         *Handler
	checked   time.Time
	unchanged context.Context
	refusal   error
}

// handle adds a route. It checks the credentials, parses the request into In, calls fn, writes the
// audit log, and responds with the result or the error.
func handle[In, Out any](h *Handler, rt route, fn func(context.Context, *call, In) (Out, error)) {
	rt.in, rt.out = reflect.TypeFor[In](), reflect.TypeFor[Out]()
	h.routes = append(h.routes, &rt)
	h.mux.HandleFunc(rt.pattern, func(w http.ResponseWriter, r *http.Request) {
		c := &call{
			w: w, r: r, route: &rt, h: h, checked: time.Now(), unchanged: h.credentials.untilNext(),
		}
		w.Header().Set("Cache-Control", "no-store")
		var in In
		var out Out
		var err error
		c.who, err = h.authorize(r, &rt)
		if err == nil {
			err = c.parse(&in)
		}
		if err == nil {
			err = h.limited(c, in, func(ctx context.Context) (err error) {
				out, err = fn(ctx, c, in)
				return cmp.Or(c.refusal, err)
			})
		}
		if rt.action != "" && c.who.name != "" && (err != nil || !rt.long) {
			h.audit(c, in, err)
		}
		switch {
		case err != nil && c.written:
			panic(http.ErrAbortHandler) // so that the client sees that the response is incomplete
		case err != nil && rt.consumes != "":
			h.failUpload(w, r, err)
		case err != nil:
			h.fail(w, r, err)
		case !c.written:
			respond(w, http.StatusOK, out)
		}
	})
}

// limited calls fn with a timeout, or as one of the long requests. These are logged when they
// start, because the process may end before they do.
func (h *Handler) limited(c *call, in any, fn func(context.Context) error) error {
	if !c.route.long {
		ctx, cancel := context.WithTimeout(c.r.Context(), requestTimeout)
		defer cancel()
		return fn(ctx)
	}
	leave, err := h.long.enter(c.route.looks, c.who.role)
	if err != nil {
		return err
	}
	defer leave()
	h.audit(c, in, nil)
	return fn(c.r.Context())
}

// parse sets the struct that in points to from the path, and from the query or the body.
func (c *call) parse(in any) error {
	strict := ours(c.route.pattern)
	var err error
	switch {
	case !c.route.hasBody():
		err = adminapi.ParseQuery(c.r.URL.RawQuery, in, strict)
	case strict && c.r.URL.RawQuery != "":
		err = errors.New("this path takes its parameters as JSON in the body, not in the query")
	default:
		err = decode(http.MaxBytesReader(c.w, c.r.Body, maxBody), in, strict)
	}
	v := reflect.ValueOf(in).Elem()
	for _, f := range adminapi.Fields(v.Type()) {
		if f.InPath {
			v.FieldByIndex(f.Index).SetString(c.r.PathValue(f.Key))
		}
	}
	if err == nil {
		err = adminapi.Check(in)
	}
	if errors.As(err, new(*http.MaxBytesError)) {
		return failf(http.StatusRequestEntityTooLarge, "the body has more than %d bytes", maxBody)
	}
	if err != nil {
		return badRequestf("%v", err)
	}
	return nil
}

func decode(body io.Reader, in any, strict bool) error {
	d := json.NewDecoder(body)
	if strict {
		d.DisallowUnknownFields()
	}
	var wrong *json.UnmarshalTypeError
	switch err := d.Decode(in); {
	case errors.Is(err, io.EOF):
		return errors.New("the body is empty; send a JSON object")
	case errors.As(err, &wrong) && wrong.Field != "":
		return fmt.Errorf("%s cannot be the %s in the body", wrong.Field, wrong.Value)
	case err != nil:
		return fmt.Errorf("the body is not the expected JSON object: %w", err)
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return errors.New("the body continues after the JSON object")
	}
	return nil
}

func respond(w http.ResponseWriter, status int, body any) {
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(stallTimeout)) // if supported
	w.Header().Set("Content-Type", "application/json")
	var text bytes.Buffer
	_ = json.NewEncoder(&text).Encode(body)                    // the API's types can be encoded
	w.Header().Set("Content-Length", strconv.Itoa(text.Len())) // see failUpload
	w.WriteHeader(status)
	_, _ = text.WriteTo(w) // an error means that the client is gone
}

// Write implements io.Writer for handlers that write their response themselves. The deadline
// applies to each part, so that a response may take as long as it makes progress.
func (c *call) Write(p []byte) (int, error) {
	if err := c.checkAgain(); err != nil {
		return 0, err
	}
	if !c.written {
		c.written = true
		c.w.Header().Set("Content-Type", c.route.produces)
		c.w.Header().Set("X-Accel-Buffering", "no") // nginx would hold back the lines of a stream
	}
	_ = http.NewResponseController(c.w).SetWriteDeadline(time.Now().Add(stallTimeout))
	return c.w.Write(p)
}

// Read implements io.Reader for the body, with a deadline like Write.
func (c *call) Read(p []byte) (int, error) {
	if err := c.checkAgain(); err != nil {
		return 0, err
	}
	control := http.NewResponseController(c.w)
	_ = control.SetReadDeadline(time.Now().Add(stallTimeout))
	defer func() { _ = control.SetReadDeadline(time.Time{}) }() // it would cancel the request
	return c.r.Body.Read(p)
}

// lines is the media type of a stream with one JSON value on each line.
const lines = "application/x-ndjson"

// send writes one line of a stream.
func (c *call) send(line any) error {
	if err := json.NewEncoder(c).Encode(line); err != nil {
		return err
	}
	if err := http.NewResponseController(c.w).Flush(); !errors.Is(err, http.ErrNotSupported) {
		return err
	}
	return nil
}

// failure is an error with the status of its response.
type failure struct {
	status     int
	text       string
	retryAfter int // seconds
}

func (f *failure) Error() string { return f.text }

func failf(status int, format string, args ...any) error {
	return &failure{status: status, text: fmt.Sprintf(format, args...)}
}

func badRequestf(format string, args ...any) error {
	return failf(http.StatusBadRequest, format, args...)
}

// plain rewords the errors of Go for an operator.
var plain = strings.NewReplacer("shoal: ", "", "tenants: ", "", "\n", "; ",
	context.DeadlineExceeded.Error(),
	"not done in time (it may still take effect; check the status of the cluster)")

// fail responds with an error.
func (h *Handler) fail(w http.ResponseWriter, r *http.Request, err error) {
	f := &failure{status: statusOf(err), text: plain.Replace(err.Error())}
	errors.As(err, &f)
	if f.status == http.StatusNotImplemented && h.cfg.Broker.IsWitness() {
		// The usual remedy, another configuration, would not help here.
		f = &failure{status: f.status, text: "this node is a witness, which only votes; ask another node"}
	}
	if f.retryAfter > 0 {
		w.Header().Set("Retry-After", strconv.Itoa(f.retryAfter))
	}
	if f.status == http.StatusUnauthorized {
		// The dashboard has its own form, and the browser must not open another one.
		if h.cfg.User != nil && r.Header.Get("X-Requested-With") == "" {
			w.Header().Add("WWW-Authenticate", `Basic realm="shoal"`)
		}
		w.Header().Add("WWW-Authenticate", `Bearer realm="shoal"`)
	}
	if path := r.URL.Path; strings.HasPrefix(path, "/api/") && !strings.HasPrefix(path, "/api/v1/") {
		respond(w, f.status, adminapi.Error{Error: f.text})
	} else {
		respond(w, f.status, f.text)
	}
}

// lingerTimeout is how long the rest of an upload is read after its refusal.
const lingerTimeout = 10 * time.Second

// failUpload is fail for a request whose body may still be arriving. It reads on until the client
// has stopped. A connection that is closed with unread data is reset, and the response is lost.
func (h *Handler) failUpload(w http.ResponseWriter, r *http.Request, err error) {
	control := http.NewResponseController(w)
	_ = control.EnableFullDuplex() // HTTP/2 has it anyway
	w.Header().Set("Connection", "close")
	h.fail(w, r, err)
	if control.Flush() == nil && control.SetReadDeadline(time.Now().Add(lingerTimeout)) == nil {
		_, _ = io.Copy(io.Discard, r.Body)
	}
}

// anyAPIPath is the pattern for the requests to the API that match no route.
const anyAPIPath = "/api/"

// noRoute answers an unknown path or a wrong method with JSON, where ServeMux would send text.
func (h *Handler) noRoute(w http.ResponseWriter, r *http.Request) {
	var methods []string
	other := *r
	for _, other.Method = range []string{"GET", "HEAD", "POST", "PUT", "PATCH", "DELETE"} {
		if _, pattern := h.mux.Handler(&other); pattern != anyAPIPath {
			methods = append(methods, other.Method)
		}
	}
	if len(methods) == 0 {
		h.fail(w, r, failf(http.StatusNotFound, "there is no such path; %s/openapi.json lists all",
			adminapi.Prefix))
		return
	}
	allowed := strings.Join(methods, ", ")
	w.Header().Set("Allow", allowed)
	h.fail(w, r, failf(http.StatusMethodNotAllowed, "this path takes only %s", allowed))
}
