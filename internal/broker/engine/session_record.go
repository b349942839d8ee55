package engine

import (
	"net"
	"time"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/broker/quota"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// sleepRecord has the awakeState of a sleeping session. It never leaves the process, so its
// encoding is no format.
type sleepRecord struct {
	encoded   string
	size      quota.Size // of the queue
	principal *Principal // see lastPrincipal
	rare      *rareState // nil if it would be empty
}

// rareState has what few sessions have, and is not encoded.
type rareState struct {
	remote net.Addr // unless it is a TCP address
	sums   *summary
	conn   *core.Conn
}

// newRecord describes an idle session. The caller holds s.mu.
func (s *Session) newRecord(queue *core.Idle) *sleepRecord {
	c := recordCoder{buf: make([]byte, 0, 192)}
	c.session(s.awakeState, queue)
	r := &sleepRecord{encoded: string(c.buf), size: quota.Size(queue.Paged.Size)}
	r.principal = s.lastPrincipal()
	rare := rareState{conn: queue.Conn}
	if s.sums != nil && *s.sums != (summary{}) {
		rare.sums = s.sums
	}
	if f := s.lastConn; f != nil {
		if _, isTCP := f.remote.(*net.TCPAddr); !isTCP {
			rare.remote = f.remote
		}
	}
	if rare.remote != nil || rare.sums != nil || rare.conn != nil {
		r.rare = new(rare)
	}
	return r
}

// readRecord makes a new awakeState from the record. The caller holds s.mu.
func (s *Session) readRecord() {
	s.initAwakeState()
	var queue core.Idle
	c := recordCoder{r: codec.NewReader([]byte(s.record.encoded))}
	c.session(s.awakeState, &queue)
	if s.lastConn != nil {
		s.lastConn.principal = s.record.principal
	}
	if rare := s.record.rare; rare != nil {
		s.sums = rare.sums
		queue.Conn = rare.conn
		if rare.remote != nil {
			s.lastConn.remote = rare.remote
		}
	}
	queue.Paged.Size = core.Size(s.record.size)
	s.queue.ResumeIdle(&queue)
}

// recordCoder writes fields to buf, or reads them if it has a Reader. So one list of the fields
// serves both directions.
type recordCoder struct {
	buf []byte
	r   *codec.Reader
}

func (c *recordCoder) session(a *awakeState, queue *core.Idle) {
	codeNumbers(c, &a.epoch, &a.servedEpoch, &a.lastTransferred, &a.fence.Epoch, &a.fence.Step)
	codeNumbers(c, &queue.Last, &queue.Stored)
	c.flags(&a.resumed, &queue.Held, &queue.HasNewQoS2)
	if p := &queue.Paged; c.has(p.From != 0) {
		codeNumbers(c, &p.From, &p.Through)
		codeNumbers(c, &p.FirstExpiry, &p.ArrivedAt)
	}
	if c.has(!a.disconnectedAt.IsZero()) {
		nano := a.disconnectedAt.UnixNano()
		codeNumbers(c, &nano)
		a.disconnectedAt = time.Unix(0, nano)
	}
	creator := a.creator.get()
	c.creator(&creator)
	a.creator.set(creator)
	if codePointer(c, &a.paging) {
		c.paging(a.paging)
	}
	if codePointer(c, &a.lastConn) {
		c.connFacts(a.lastConn)
	}
}

func (c *recordCoder) creator(creator *fsm.Creator) {
	if c.r == nil {
		c.buf = creator.Append(c.buf)
	} else {
		*creator = fsm.ReadCreator(c.r)
	}
}

func (c *recordCoder) paging(p *paging) {
	codeNumbers(c, &p.inDoubt, &p.groupInDoubt, &p.restored)
	codeNumbers(c, &p.counted)
	if b := &p.backlog; c.has(*b != fsm.Backlog{}) {
		codeNumbers(c, &b.LastPaged, &b.InDoubt, &b.GroupInDoubt, &b.Newer, &b.Older)
		codeNumbers(c, &b.Since)
	}
}

func (c *recordCoder) connFacts(f *connFacts) {
	c.strings(&f.user, &f.listener, &f.mount, &f.endedBecause)
	codeNumbers(c, &f.bytesIn, &f.bytesOut, &f.publishesIn, &f.publishesOut)
	codeNumbers(c, &f.started)
	codeNumbers(c, &f.keepAlive)
	codeNumbers(c, &f.version)
	c.flags(&f.cleanStart)
	tcp, _ := f.remote.(*net.TCPAddr)
	if !codePointer(c, &tcp) {
		return
	}
	c.strings(&tcp.Zone)
	codeNumbers(c, &tcp.Port)
	if c.r == nil {
		c.buf = codec.AppendBytes(c.buf, tcp.IP)
	} else {
		tcp.IP = c.r.Bytes()
		f.remote = tcp
	}
}

// has codes whether an optional part follows, and returns that. Only writing uses the argument.
func (c *recordCoder) has(present bool) bool {
	c.flags(&present)
	return present
}

// codePointer is has for a part behind a pointer. Reading allocates the part.
func codePointer[T any](c *recordCoder, p **T) bool {
	present := c.has(*p != nil)
	if present && *p == nil {
		*p = new(T)
	}
	return present
}

func codeNumbers[T ~uint8 | ~uint16 | ~uint64 | ~int | ~int64](c *recordCoder, fields ...*T) {
	for _, field := range fields {
		if c.r == nil {
			c.buf = codec.AppendUint(c.buf, uint64(*field))
		} else {
			*field = T(c.r.Uint())
		}
	}
}

func (c *recordCoder) flags(fields ...*bool) {
	for _, field := range fields {
		if c.r == nil {
			c.buf = codec.AppendBool(c.buf, *field)
		} else {
			*field = c.r.Bool()
		}
	}
}

func (c *recordCoder) strings(fields ...*string) {
	for _, field := range fields {
		if c.r == nil {
			c.buf = codec.AppendString(c.buf, *field)
		} else {
			*field = c.r.StringRef()
		}
	}
}
