package fsm

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/bits"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/record"
	"github.com/shoalmq/shoal/internal/state/session"
)

// A snapshot names the runs of the Spool, so its size does not grow with the backlog. Such a
// snapshot has a record snapSpool after its head, and is valid only on the node that wrote it. For
// another node, ExpandSnapshot replaces each run by its entries.

func (sp *spooled) appendSums(b []byte, period uint64) []byte {
	now := *sp
	now.advance(period)
	b = codec.AppendUint(record.AppendPaged(b, &sp.sums), uint64(sp.lockable))
	b = codec.AppendUint(b, uint64(sp.streamed))
	return codec.AppendUint(codec.AppendUint(b, now.newest[0]), now.newest[1])
}

func readSums(r *codec.Reader, period uint64) *spooled {
	sp := &spooled{sums: record.ReadPaged(r), lockable: int(r.Uint()), period: period}
	sp.streamed = int64(r.Uint())
	sp.newest = [2]uint64{r.Uint(), r.Uint()}
	return sp
}

func (run Run) record() []byte { return run.appendTo([]byte{snapRun}) }

func (run Run) appendTo(b []byte) []byte {
	return codec.AppendUint(codec.AppendUint(codec.AppendUint(b, run.ID), run.From), run.Through)
}

func readRun(r *codec.Reader) Run { return Run{r.Uint(), Range{r.Uint(), r.Uint()}} }

// streamedSize returns the size of an entry's snapWholeEntry record, with its length.
func streamedSize(e *session.Entry) int {
	var scratch [256]byte
	m := *e.Msg
	m.Payload = nil // its length takes one byte, which stands for the kind of the record
	return framed(len(record.AppendMessage(record.AppendEntryHead(scratch[:0], e), &m)) +
		framed(len(e.Msg.Payload)))
}

// framed returns the size of n bytes with their length in front.
func framed(n int) int { return n + (bits.Len(uint(n)|1)+6)/7 }

// writeSpoolRecord writes the record snapSpool, if a session has runs: the last ID of a run, and by
// how much ExpandSnapshot makes the records after it longer.
func (s *State) writeSpoolRecord(out *streamWriter, v *view) {
	growth := int64(0)
	found := false
	for _, sess := range v.allSessions {
		if sp := sess.spooled; sp != nil {
			found = true
			growth += sp.streamed - int64(framed(len(sp.appendSums(nil, s.backlog.period))+1))
			for _, run := range sp.runs {
				growth -= int64(framed(len(run.record())))
			}
		}
	}
	if found {
		b := codec.AppendUint([]byte{snapSpool}, s.backlog.lastRun)
		out.put(codec.AppendFixed64(b, uint64(growth)))
	}
}

var errNoSpool = errors.New("shoal: the snapshot refers to a backlog on the disk of a node")

// restoreSpooled restores a record about the Spool. The caller holds s.mu.
func (s *State) restoreSpooled(kind byte, r *codec.Reader, sess *Session) error {
	b := &s.backlog
	switch {
	case b.spool == nil:
		return errNoSpool
	case kind == snapSpool:
		b.lastRun = max(b.lastRun, r.Uint())
		b.completeRun = b.lastRun
	case sess == nil || (kind == snapRun) != (sess.spooled != nil):
		r.Fail()
	case kind == snapSums:
		sess.spooled = readSums(r, b.period)
		b.bytes.Add(int64(sess.spooled.sums.Bytes))
		b.listed.Add(int64(sess.spooled.sums.Listed))
	default:
		sess.spooled.runs = append(sess.spooled.runs, readRun(r))
	}
	return r.Err()
}

// maxSpoolRecordEnd is the most that the head and the record snapSpool of a snapshot take.
const maxSpoolRecordEnd = 64

// peekSpoolRecord returns the record snapSpool of a snapshot without its kind, or nil.
func peekSpoolRecord(snapshot *bufio.Reader) []byte {
	start, _ := snapshot.Peek(maxSpoolRecordEnd) // a snapshot may be shorter
	r := codec.NewReader(start)
	head, next := r.Bytes(), r.Bytes()
	if len(head) == 0 || head[0] != snapshotVersion || len(next) < 9 || next[0] != snapSpool {
		return nil
	}
	return next[1:]
}

// NamesRuns reports whether a snapshot refers to the Spool. It consumes nothing of the snapshot.
func NamesRuns(snapshot *bufio.Reader) bool { return peekSpoolRecord(snapshot) != nil }

// ExpandSnapshot returns a function that copies a snapshot for which NamesRuns is true, with all
// entries in place of the runs, and by how many bytes that is longer. read is like Spool.Read.
func ExpandSnapshot(snapshot *bufio.Reader, read func(Run, func(session.Entry) bool) error,
) (growth int64, write func(io.Writer) error) {
	own := peekSpoolRecord(snapshot)
	growth = int64(binary.BigEndian.Uint64(own[len(own)-8:])) - int64(framed(len(own)+1))
	return growth, func(w io.Writer) error {
		in, out := newStreamReader(snapshot), newStreamWriter(w)
		var buf []byte
		for isHead := true; out.err == nil; isHead = false {
			b, err := in.next()
			switch {
			case err == io.EOF: //nolint:errorlint // next returns it as it is
				return out.end()
			case err != nil:
			case isHead || b[0] != snapSpool && b[0] != snapSums && b[0] != snapRun:
				out.put(b)
			case b[0] == snapRun:
				err = read(readRun(codec.NewReader(b[1:])), func(e session.Entry) bool {
					buf = record.AppendEntry(append(buf[:0], snapWholeEntry), &e)
					out.put(buf)
					return out.err == nil
				})
				if err != nil {
					err = fmt.Errorf("%w: %w", ErrSpool, err)
				}
			}
			if err != nil {
				return err
			}
		}
		return out.err
	}
}
