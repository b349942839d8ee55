package raftlog

import (
	"encoding/binary"
	"errors"

	"github.com/hashicorp/raft"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/internal/nodecodec"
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
	b = nodecodec.AppendString(b, h.node)
	b = binary.AppendUvarint(b, h.incarnation)
	b = binary.AppendUvarint(b, h.first)
	return binary.AppendUvarint(b, h.count)
}

func appendCommand(b, cmd []byte) []byte {
	b = binary.AppendUvarint(b, uint64(len(cmd)))
	return append(b, cmd...)
}

// readBatchHead reads the head of a batch, after version and kind. rest has the commands.
func readBatchHead(b []byte) (h batchHead, rest []byte, err error) {
	h.node, b, err = nodecodec.String(b)
	if err != nil {
		return h, nil, errMalformed
	}
	for _, v := range []*uint64{&h.incarnation, &h.first, &h.count} {
		*v, b, err = nodecodec.Uvarint(b)
		if err != nil {
			return h, nil, errMalformed
		}
	}
	if h.count > uint64(len(b)) || h.first == 0 {
		return h, nil, errMalformed
	}
	return h, b, nil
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
	for range count {
		_, rest, err := nodecodec.Bytes(b)
		if err != nil {
			return errMalformed
		}
		b = rest
	}
	if len(b) > 0 {
		return errMalformed
	}
	return nil
}

func encodeNodeUp(n shoal.Node) []byte {
	return nodecodec.Append([]byte{entryVersion, kindNodeUp}, n)
}

func decodeNodeUp(b []byte) (shoal.Node, error) {
	n, rest, err := nodecodec.Decode(b)
	if err != nil || len(rest) > 0 || n.Name == "" {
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
	b := nodecodec.AppendString([]byte{entryVersion, kindNodeDown}, d.name)
	b = binary.AppendUvarint(b, d.incarnation)
	b = nodecodec.AppendString(b, d.successor)
	if d.left {
		return append(b, 1)
	}
	return append(b, 0)
}

func decodeNodeDown(b []byte) (d nodeDown, err error) {
	d.name, b, err = nodecodec.String(b)
	if err != nil {
		return d, errMalformed
	}
	d.incarnation, b, err = nodecodec.Uvarint(b)
	if err != nil {
		return d, errMalformed
	}
	d.successor, b, err = nodecodec.String(b)
	if err != nil || len(b) > 1 {
		return d, errMalformed
	}
	d.left = len(b) == 1 && b[0] == 1 // earlier versions do not write it
	return d, nil
}

// isUnawaited reports whether an entry is a batch of commands that no client waits for.
func isUnawaited(l *raft.Log) bool {
	if l.Type != raft.LogCommand || len(l.Data) < 2 || l.Data[1] != kindBatch {
		return false
	}
	_, rest, err := readBatchHead(l.Data[2:])
	for err == nil && len(rest) > 0 {
		var cmd []byte
		cmd, rest, err = nodecodec.Bytes(rest)
		if !state.IsUnawaited(cmd) {
			return false
		}
	}
	return err == nil
}
