package raftlog

import (
	"encoding/binary"
	"errors"

	"github.com/hashicorp/raft"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/internal/format"
	"github.com/shoalmq/shoal/internal/base/codec"
	state "github.com/shoalmq/shoal/internal/state/fsm"
)

// entryVersion is the first byte of log entries about the cluster itself. The first byte of a batch
// is the level of the cluster when it was proposed, which is that of its commands. A program does
// not skip entries of a level that it does not support, but applies nothing more; see levels.go.
const entryVersion = 1

// These are the kinds of entries. They are the second byte.
const (
	kindBatch = iota + 1
	kindNodeUp
	kindNodeDown
	kindStableBatch // a batch that is committed when a majority has it on disk
	kindLevel
)

var errMalformed = errors.New("raftlog: malformed entry")

// batchHead is the head of a batch entry. Its commands have the sequence numbers first, first+1,
// and so on.
type batchHead struct {
	node        string
	incarnation uint64
	first       uint64
	count       uint64
	stable      bool // see kindStableBatch
	level       byte // level of the cluster; 0 stands for the first
}

func appendBatchHead(b []byte, h batchHead) []byte {
	kind := byte(kindBatch)
	if h.stable {
		kind = kindStableBatch
	}
	b = append(b, max(entryVersion, h.level), kind)
	b = codec.AppendString(b, h.node)
	b = binary.AppendUvarint(b, h.incarnation)
	b = binary.AppendUvarint(b, h.first)
	return binary.AppendUvarint(b, h.count)
}

// readBatchHead reads the head of a batch, after version and kind. rest has the commands.
func readBatchHead(b []byte) (h batchHead, rest []byte, err error) {
	r := codec.NewReader(b)
	h = batchHead{node: r.String(), incarnation: r.Uint(), first: r.Uint()}
	h.count = uint64(r.Count())
	if r.Err() != nil || h.first == 0 {
		return h, nil, errMalformed
	}
	return h, r.Rest(), nil
}

// needsDisk reports whether an entry must be on disk before it counts as stored. This is so for
// all entries but the batches that are not stable.
func needsDisk(l *raft.Log) bool {
	if l.Type != raft.LogCommand {
		return true
	}
	return len(l.Data) > 1 && l.Data[1] != kindBatch
}

// checkCommands returns an error unless b has exactly count commands, so that a batch is applied
// either completely or not at all.
func checkCommands(b []byte, count uint64) error {
	r := codec.NewReader(b)
	for range count {
		r.Bytes()
	}
	if r.Err() != nil || r.More() {
		return errMalformed
	}
	return nil
}

func encodeNodeUp(n shoal.Node) []byte {
	return format.AppendNode([]byte{entryVersion, kindNodeUp}, n)
}

func decodeNodeUp(b []byte) (shoal.Node, error) {
	r := codec.NewReader(b)
	n := format.ReadNode(r)
	if r.Err() != nil || r.More() || n.Name == "" {
		return n, errMalformed
	}
	return n, nil
}

// nodeDown is the entry for an incarnation of a node that was lost or has left.
type nodeDown struct {
	name        string
	incarnation uint64
	successor   string
	left        bool // the node itself has announced that it leaves
}

func encodeNodeDown(d nodeDown) []byte {
	b := codec.AppendString([]byte{entryVersion, kindNodeDown}, d.name)
	b = binary.AppendUvarint(b, d.incarnation)
	b = codec.AppendString(b, d.successor)
	return codec.AppendBool(b, d.left)
}

func decodeNodeDown(b []byte) (d nodeDown, err error) {
	r := codec.NewReader(b)
	d = nodeDown{name: r.String(), incarnation: r.Uint(), successor: r.String()}
	d.left = r.More() && r.Byte() == 1 // earlier versions do not write it
	if r.Err() != nil || r.More() {
		return d, errMalformed
	}
	return d, nil
}

// isUnawaited reports whether an entry is a batch of commands that no client waits for.
func isUnawaited(l *raft.Log) bool {
	if l.Type != raft.LogCommand || len(l.Data) < 2 || l.Data[1] != kindBatch {
		return false
	}
	_, rest, err := readBatchHead(l.Data[2:])
	r := codec.NewReader(rest)
	for r.More() {
		if !state.IsUnawaited(r.Bytes()) {
			return false
		}
	}
	return err == nil && r.Err() == nil
}
