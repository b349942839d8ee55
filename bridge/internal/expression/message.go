package expression

import (
	"cmp"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/expr-lang/expr/vm"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/packets"
)

// env has the names of an expression.
type env struct {
	Topic      string         `expr:"topic"`
	Levels     []string       `expr:"levels"`
	Payload    string         `expr:"payload"`
	JSON       any            `expr:"json"` // read through env.parsed
	Client     string         `expr:"client"`
	User       string         `expr:"user"`
	QoS        int            `expr:"qos"`
	Retain     bool           `expr:"retain"`
	Time       time.Time      `expr:"time"`
	Created    time.Time      `expr:"created"`
	ID         string         `expr:"id"`
	Properties map[string]any `expr:"properties"`

	message *shoal.Message
	has     variables // those that are set
	jsonErr error
	cost    cost
}

// variables is a set of those names whose values take time to make.
type variables uint8

const (
	usesLevels variables = 1 << iota
	usesPayload
	usesJSON
	usesClient
	usesID
	usesCreated
	usesProperties
)

var variablesByName = map[string]variables{
	"levels": usesLevels, "payload": usesPayload, "json": usesJSON, "client": usesClient,
	"user": usesClient, "id": usesID, "created": usesCreated, "properties": usesProperties,
}

// Input evaluates expressions for one message after another. It prepares a value when the first
// expression needs it. It is for one goroutine.
type Input struct {
	env env
	vm  vm.VM
}

// Set makes m the message of the next evaluations. It must not change meanwhile.
func (in *Input) Set(m *shoal.Message) {
	in.env = env{
		Topic: m.TopicName, Client: m.Publisher, QoS: int(m.QoS), Retain: m.Retain,
		User: m.User, Time: m.Time().UTC(), message: m,
	}
	if in.env.Time.IsZero() { // a sample
		in.env.Time = time.Now().UTC()
	}
}

// keptMemory is the cost of an evaluation up to which the library's buffers are used again.
const keptMemory = 64 << 10

// Value returns the result of an expression.
func (in *Input) Value(p *Program) (any, error) {
	e := &in.env
	e.prepare(p.uses &^ e.has &^ usesJSON)
	e.cost = cost{}
	in.vm.MemoryBudget = maxMemory
	if p.uses&usesJSON != 0 {
		e.cost.parsed = int64(len(e.message.Payload))
	}
	v, err := in.vm.Run(p.program, e)
	if e.cost.memory > keptMemory {
		in.vm = vm.VM{}
	}
	switch {
	case err != nil && e.jsonErr != nil && errors.Is(err, e.jsonErr):
		return nil, e.jsonErr
	case err != nil:
		return nil, plain(err)
	}
	return v, e.cost.walk(v)
}

// Holds returns the result of a condition.
func (in *Input) Holds(p *Program) (bool, error) {
	v, err := in.Value(p)
	holds, ok := v.(bool)
	if err == nil && !ok {
		err = fmt.Errorf("the result is %s, and not true or false", describe(v))
	}
	return holds, err
}

func (e *env) prepare(missing variables) {
	if missing&usesLevels != 0 {
		e.Levels = strings.Split(e.Topic, "/")
	}
	if missing&usesPayload != 0 {
		e.Payload = string(e.message.Payload)
	}
	if missing&usesID != 0 {
		id := e.message.ID()
		e.ID = hex.EncodeToString(id[:])
	}
	if missing&usesCreated != 0 {
		e.Created = cmp.Or(e.message.Created(), e.Time).UTC()
	}
	if missing&usesProperties != 0 {
		e.Properties = Properties(&e.message.Properties)
		if e.Properties["user"] == nil {
			e.Properties["user"] = map[string]any{}
		}
	}
	e.has |= missing
}

// parsed returns the payload as JSON. It is parsed only when an evaluation gets that far, so that a
// condition can keep other payloads away.
func (e *env) parsed() (any, error) {
	switch text := e.message.Payload; {
	case e.has&usesJSON != 0:
	case len(text) > maxJSON:
		e.jsonErr = fmt.Errorf("the payload has %d bytes; json reads at most %d", len(text), maxJSON)
	default:
		e.JSON, e.jsonErr = parseJSON("the payload", text)
	}
	e.has |= usesJSON
	return e.JSON, e.jsonErr
}

// Properties returns the properties that a message has, by name. A User Property whose name occurs
// several times has a list of values.
func Properties(p *packets.Properties) map[string]any {
	all := make(map[string]any)
	if v, ok := p.ContentType.Get(); ok {
		all["contentType"] = v
	}
	if v, ok := p.ResponseTopic.Get(); ok {
		all["responseTopic"] = v
	}
	if p.CorrelationData != nil {
		all["correlationData"] = base64.StdEncoding.EncodeToString(p.CorrelationData)
	}
	if v, ok := p.PayloadFormatIndicator.Get(); ok {
		all["payloadFormat"] = int(v)
	}
	if v, ok := p.MessageExpiryInterval.Get(); ok {
		all["expiry"] = int(v)
	}
	if len(p.UserProperties) == 0 {
		return all
	}
	user := make(map[string]any)
	for _, u := range p.UserProperties {
		switch before := user[u.Key].(type) {
		case string:
			user[u.Key] = []any{before, u.Value}
		case []any:
			user[u.Key] = append(before, u.Value)
		default:
			user[u.Key] = u.Value
		}
	}
	all["user"] = user
	return all
}

// Text returns a result as text: a string as it is, a time as in RFC 3339, a number without an
// exponent, and everything else as JSON.
func Text(v any) ([]byte, error) {
	switch v := v.(type) {
	case string:
		return []byte(v), nil
	case []byte:
		return v, nil
	case int:
		return strconv.AppendInt(nil, int64(v), 10), nil
	case decimal:
		return []byte(v.text), nil
	case float64:
		return strconv.AppendFloat(nil, v, 'f', -1, 64), nil
	case time.Time:
		return v.AppendFormat(nil, time.RFC3339Nano), nil
	case time.Duration:
		return append(strconv.AppendFloat(nil, v.Seconds(), 'f', -1, 64), 's'), nil
	}
	return JSON(v)
}
