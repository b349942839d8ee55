package postgres

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/internal/expression"
)

// Rows are written in the text format of COPY. The server then converts each value to the type of
// its column, whichever that is. No value is ever a part of a statement.

// column is a standard column or a configured one.
type column struct {
	name, sqlType string
	// needs has the types of which an existing column must have one to be taken for the standard
	// column. If it is nil, any will do.
	needs      []string
	configured bool
	// value appends the value for the message of an encoder.
	value func(e *encoder, c *column) error
	has   string // the type in the database; see columnTypes
}

var standardColumns = []column{
	{
		name: "time", sqlType: "timestamptz NOT NULL", needs: []string{"timestamptz", "timestamp"},
		value: func(e *encoder, _ *column) error { return e.time(e.m.Time()) },
	},
	{name: "topic", sqlType: "text", value: func(e *encoder, c *column) error {
		return e.bytes(c, []byte(e.m.TopicName))
	}},
	{name: "client_id", sqlType: "text", value: func(e *encoder, c *column) error {
		return e.bytes(c, []byte(e.m.Publisher))
	}},
	{name: "qos", sqlType: "smallint", value: func(e *encoder, _ *column) error {
		e.data = append(e.data, '0'+byte(e.m.QoS))
		return nil
	}},
	{name: "retain", sqlType: "boolean", needs: []string{"bool"}, value: func(e *encoder, _ *column) error {
		e.data = strconv.AppendBool(e.data, e.m.Retain)
		return nil
	}},
	{name: "payload", sqlType: "bytea", value: payload},
	{name: "properties", sqlType: "jsonb", value: func(e *encoder, c *column) error {
		p := &e.m.Properties
		if !p.ContentType.Set && !p.ResponseTopic.Set && p.CorrelationData == nil &&
			!p.PayloadFormatIndicator.Set && !p.MessageExpiryInterval.Set &&
			len(p.UserProperties) == 0 {
			return e.value(c, nil)
		}
		return e.value(c, expression.Properties(p))
	}},
	{name: "id", sqlType: "uuid", needs: []string{"uuid"}, value: func(e *encoder, _ *column) error {
		id := e.m.ID()
		e.data = hex.AppendEncode(e.data, id[:])
		return nil
	}},
	{name: "user_name", sqlType: "text", needs: []string{"text", "varchar"}, value: userName},
	{
		name: "created", sqlType: "timestamptz", needs: []string{"timestamptz", "timestamp"},
		value: func(e *encoder, _ *column) error { return e.time(e.m.Created()) },
	},
}

func userName(e *encoder, c *column) error {
	if e.m.User == "" {
		return e.value(c, nil)
	}
	return e.bytes(c, []byte(e.m.User))
}

// time appends a time in whole milliseconds.
func (e *encoder) time(at time.Time) error {
	e.data = at.UTC().Truncate(time.Millisecond).AppendFormat(e.data, time.RFC3339Nano)
	return nil
}

// tenantColumn is that of Config.AllTenants. It is added to a table that lacks it, since the rows
// of different tenants could not be told apart there.
var tenantColumn = column{
	name: "tenant", sqlType: "text", configured: true,
	value: func(e *encoder, c *column) error {
		if e.tenant == "" {
			return e.value(c, nil)
		}
		return e.bytes(c, []byte(e.tenant))
	},
}

// payload appends the payload as it is. So for a column with JSON it is a document, and no string.
func payload(e *encoder, c *column) error {
	if c.hasJSON() {
		return e.bytes(c, expression.WithoutByteOrderMark(e.m.Payload))
	}
	return e.bytes(c, e.m.Payload)
}

func (c *column) hasJSON() bool { return c.has == "json" || c.has == "jsonb" }

// compileColumns returns the standard columns and the configured ones.
func compileColumns(configured []Column) ([]column, error) {
	all := slices.Clone(standardColumns)
	var errs []error
	for _, cfg := range configured {
		at := slices.IndexFunc(all, func(c column) bool { return c.name == cfg.Name })
		if at < 0 {
			at = len(all)
			all = append(all, column{name: cfg.Name})
		}
		c := &all[at]
		c.sqlType = cmp.Or(cfg.Type, c.sqlType)
		c.configured = true
		c.value = payload
		if strings.TrimSpace(cfg.Value) == "payload" {
			continue
		}
		p, err := expression.Compile(cfg.Value)
		if cfg.Value == "" {
			err = errors.New("it needs a value, such as levels[1] or json.temperature")
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("postgres: column %q: %w", cfg.Name, err))
		}
		c.value = func(e *encoder, c *column) error {
			v, err := e.in.Value(p)
			if err != nil {
				return err
			}
			return e.value(c, v)
		}
	}
	return all, errors.Join(errs...)
}

const (
	// keptBuffer is the size up to which a buffer is used again.
	keptBuffer = 16 << 20
	// maxLine is the size of a row's text above which the bridge refuses it. The server would close
	// the connection at 1 GiB, so that the batch would be repeated forever.
	maxLine = 600 << 20
)

// encoder turns messages into rows.
type encoder struct {
	allTenants bool   // see Config
	tenant     string // of m, with allTenants

	m    *shoal.Message
	in   expression.Input
	data []byte
	rows []row
}

// encode returns the rows of a batch. They are valid until the next call.
func (e *encoder) encode(columns []column, batch []shoal.Message) []row {
	clear(e.rows)
	e.data = e.data[:0]
	e.rows = e.rows[:0]
	if cap(e.data) > keptBuffer {
		e.data = nil
	}
	for i := range batch {
		e.m = &batch[i]
		if e.allTenants {
			e.tenant, e.m = withinTenant(batch[i])
		}
		e.in.Set(e.m)
		from := len(e.data)
		err := e.line(columns)
		if err == nil && len(e.data)-from > maxLine {
			err = errors.New("the row is too large")
		}
		if err != nil {
			e.data = e.data[:from]
		}
		e.rows = append(e.rows, row{&batch[i], e.data[from:], err})
	}
	return e.rows
}

// withinTenant returns the tenant of a message, and the message with the names in that tenant.
func withinTenant(m shoal.Message) (tenant string, own *shoal.Message) {
	tenant, m.TopicName = shoal.SplitTenant(m.TopicName)
	m.Publisher = strings.TrimPrefix(m.Publisher, shoal.TenantPrefix(tenant))
	return tenant, &m
}

func (e *encoder) line(columns []column) error {
	for i := range columns {
		c := &columns[i]
		if err := c.value(e, c); err != nil {
			return fmt.Errorf("column %s: %w", c.name, err)
		}
		e.data = append(e.data, '\t')
	}
	e.data[len(e.data)-1] = '\n'
	return nil
}

// value appends the result of an expression.
func (e *encoder) value(c *column, v any) (err error) {
	var text []byte
	switch list := reflect.ValueOf(v); {
	case v == nil:
		e.data = append(e.data, `\N`...)
		return nil
	case c.hasJSON():
		text, err = expression.JSON(v)
	case strings.HasPrefix(c.has, arrayPrefix) && list.Kind() == reflect.Slice:
		text, err = arrayText(c.has[len(arrayPrefix):], list)
	default:
		text, err = expression.Text(v)
	}
	if err != nil {
		return err
	}
	return e.bytes(c, text)
}

var escapeElement = strings.NewReplacer(`\`, `\\`, `"`, `\"`)

// arrayText returns a list as an array of PostgreSQL.
func arrayText(elementType string, list reflect.Value) ([]byte, error) {
	elements := make([]string, list.Len())
	for i := range elements {
		v := list.Index(i).Interface()
		text, err := expression.Text(v)
		if err := cmp.Or(err, checkValue(elementType, text)); err != nil {
			return nil, err
		}
		elements[i] = "NULL"
		if v != nil {
			elements[i] = `"` + escapeElement.Replace(string(text)) + `"`
		}
	}
	return []byte("{" + strings.Join(elements, ",") + "}"), nil
}

// bytes appends a value. It escapes what would end the value or the row.
func (e *encoder) bytes(c *column, value []byte) error {
	if c.has == "bytea" {
		e.data = hex.AppendEncode(append(e.data, `\\x`...), value)
		return nil
	}
	if !utf8.Valid(value) || bytes.IndexByte(value, 0) >= 0 {
		return errors.New("the value has invalid UTF-8 or a NUL byte, which only bytea can hold")
	}
	if err := checkValue(c.has, value); err != nil {
		return err
	}
	for _, b := range value {
		switch b {
		case '\\':
			e.data = append(e.data, `\\`...)
		case '\t':
			e.data = append(e.data, `\t`...)
		case '\n':
			e.data = append(e.data, `\n`...)
		case '\r':
			e.data = append(e.data, `\r`...)
		default:
			e.data = append(e.data, b)
		}
	}
	return nil
}
