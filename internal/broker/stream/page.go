package stream

import (
	"errors"
	"fmt"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/state/record"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// StartKind says what the number of a Start means.
type StartKind byte

// The values of StartKind, which are sent to other nodes.
const (
	FromPosition StartKind = iota // position 0 is the oldest message
	FromTime                      // in Unix nanoseconds
	FromLast                      // so many messages before the end, which may be none
)

// Start says where a page starts.
type Start struct {
	Kind   StartKind
	Number uint64
}

// Request asks for a page of a history.
type Request struct {
	SessionID string
	Filter    string // with the prefix of the tenant; "" for all topics
	Start     Start
	// Through is the last position that is wanted. If it is 0, the page can have any message that
	// was acknowledged before the request.
	Through uint64
	Limit   int // the most messages; with 0, the page only has the position for the Start
	// Follow says that the reader goes on live. It then needs no message at once, so it may wait
	// for the next one, for up to longestWait.
	Follow bool
}

// The most that a page has. It ends after the message that reaches the bytes.
const (
	PageLen   = 1024
	pageBytes = 1 << 20
)

// Page is the answer to a Request.
type Page struct {
	Messages []Message
	Next     uint64 // the position from which to go on
	Last     uint64 // the last position of the history, as far as the Request needs to know
	// Missed says that messages are gone which came after the Start, and before those of the page.
	// Some of them may have matched the filter.
	Missed bool
	Bytes  int // of the whole history

	cost int // of Messages
}

// From returns the position from which a reader goes on that has been told of the page's gap.
func (p *Page) From() uint64 {
	if len(p.Messages) > 0 {
		return p.Messages[0].Position
	}
	return p.Next
}

// Message is a message with its position. Other readers may share it, so it must not be changed.
type Message struct {
	Position uint64
	*core.Message
}

// ErrBeyondEnd is the error for a position that the stream has not reached.
var ErrBeyondEnd = fmt.Errorf("%w: the stream has not reached this position", errs.ErrInvalidArgument)

// pageRequest is the name of a request between nodes. It has a Request, and is answered with a
// Page.
const pageRequest = "stream/page"

func (r *Request) encode() []byte {
	b := codec.AppendString(record.New(), r.SessionID)
	b = codec.AppendString(b, r.Filter)
	b = append(b, byte(r.Start.Kind))
	b = codec.AppendUint(b, r.Start.Number)
	b = codec.AppendUint(b, r.Through)
	b = codec.AppendUint(b, uint64(r.Limit))
	return codec.AppendBool(b, r.Follow)
}

func decodeRequest(data []byte) (r Request, err error) {
	in, err := record.Open(data)
	if err != nil {
		return r, err
	}
	r.SessionID = in.String()
	r.Filter = in.String()
	r.Start = Start{StartKind(in.Byte()), in.Uint()}
	r.Through = in.Uint()
	r.Limit = int(min(in.Uint(), PageLen))
	r.Follow = in.Bool()
	return r, in.Err()
}

// answerErrors are the errors that keep their identity in an answer, which starts with the index.
var answerErrors = []error{nil, engine.ErrSessionBusy, errs.ErrNoSession, ErrBeyondEnd}

// encodeAnswer returns err itself unless it is among answerErrors.
func encodeAnswer(p *Page, err error) ([]byte, error) {
	for i, known := range answerErrors {
		if err != nil && errors.Is(err, known) {
			return codec.AppendUint(record.New(), uint64(i)), nil
		}
	}
	if err != nil {
		return nil, err
	}
	b := append(make([]byte, 0, 64+p.cost), record.New()...)
	b = codec.AppendUint(b, 0)
	b = codec.AppendUint(b, p.Next)
	b = codec.AppendUint(b, p.Last)
	b = codec.AppendBool(b, p.Missed)
	b = codec.AppendUint(b, uint64(p.Bytes))
	for _, m := range p.Messages {
		b = record.AppendMessage(codec.AppendUint(b, m.Position), m.Message)
	}
	return b, nil
}

func decodeAnswer(data []byte) (*Page, error) {
	in, err := record.Open(data)
	if err != nil {
		return nil, err
	}
	if i := in.Uint(); i >= uint64(len(answerErrors)) {
		in.Fail()
	} else if i > 0 {
		return nil, answerErrors[i]
	}
	p := &Page{Next: in.Uint(), Last: in.Uint(), Missed: in.Bool(), Bytes: int(in.Uint())}
	for in.More() {
		p.Messages = append(p.Messages, Message{in.Uint(), record.ReadMessage(in)})
	}
	return p, in.Err()
}
