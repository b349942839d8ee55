package clustertest

import (
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"

	"github.com/shoalmq/shoal/cluster/internal/faults"
)

// sector is how many bytes a disk writes at once.
const sector = 512

// CutPower is [Cluster.Kill] for nodes whose machines lose their power at the same moment. What a
// node has written to its log and not synced is then missing, cut short or full of holes. The
// cluster needs [WithDisk].
func (c *Cluster) CutPower(nodes ...int) {
	c.t.Helper()
	for _, i := range nodes {
		c.Kill(i)
	}
	for _, i := range nodes {
		rng := rand.New(rand.NewPCG(c.opts.seed+uint64(i), uint64(time.Now().UnixNano())))
		if err := c.nodes[i].plate.loseCache(c.Dir(i), rng); err != nil {
			c.t.Fatalf("clustertest: node %s: %v", c.nodes[i].Name, err)
		}
	}
}

// StallSyncs makes the disk of a node accept writes, but never complete another sync. The test must
// then end the node with [Cluster.CutPower] or [Cluster.Kill].
func (c *Cluster) StallSyncs(i int) {
	p := c.nodes[i].plate
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stalled = true
}

var _ faults.Cache = (*head)(nil)

// Dirty implements faults.Cache.
func (h *head) Dirty(path string, from int64) {
	h.plate.mu.Lock()
	defer h.plate.mu.Unlock()
	name := filepath.Base(path)
	if synced, known := h.plate.synced[name]; !known || from < synced {
		h.plate.setSynced(name, from)
	}
}

// Clean implements faults.Cache.
func (h *head) Clean(path string) {
	h.plate.mu.Lock() // otherwise an earlier size could replace a later one
	defer h.plate.mu.Unlock()
	if info, err := os.Stat(path); err == nil { // otherwise it has just been deleted
		h.plate.setSynced(filepath.Base(path), info.Size())
	}
}

// setSynced records how much of a file is on the disk. The caller holds mu.
func (p *plate) setSynced(name string, size int64) {
	if p.synced == nil {
		p.synced = make(map[string]int64)
	}
	p.synced[name] = size
}

// loseCache changes the files of the log below dir as a power cut could.
func (p *plate) loseCache(dir string, rng *rand.Rand) error {
	p.mu.Lock()
	synced := p.synced
	p.synced = nil
	p.mu.Unlock()
	return filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || filepath.Base(filepath.Dir(path)) != "log" {
			return err
		}
		safe, known := synced[d.Name()]
		if filepath.Ext(path) != ".log" { // the note of how far the log is synced is never synced
			safe, known = 0, true
		}
		if !known {
			return nil
		}
		data, err := os.ReadFile(path)
		if err != nil || int(safe) >= len(data) {
			return err
		}
		return os.WriteFile(path, tear(data, int(safe), rng), 0o600)
	})
}

// tear returns what a disk has of a file of which only the first bytes were synced.
func tear(data []byte, synced int, rng *rand.Rand) []byte {
	switch rng.IntN(4) {
	case 0: // nothing more was written
		return data[:synced]
	case 1: // the writes stopped somewhere
		return data[:synced+rng.IntN(len(data)-synced+1)]
	}
	for at := synced; at < len(data); { // the sectors were written in any order
		end := min(at-at%sector+sector, len(data))
		if rng.IntN(2) == 0 {
			clear(data[at:end])
		}
		at = end
	}
	return data
}
