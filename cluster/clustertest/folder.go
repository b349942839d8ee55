package clustertest

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"time"
)

// folder returns the directory in which a node now has its data.
func (c *Cluster) folder(n *Node) string {
	if n.folders == 0 {
		return filepath.Join(c.dir, n.Name)
	}
	return filepath.Join(c.dir, n.Name+"."+strconv.Itoa(n.folders))
}

// Dir returns the directory from which a node that is down will start, so that a test can damage
// or replace its files. The directory may be another one after each start. The cluster needs
// [WithDisk].
func (c *Cluster) Dir(i int) string {
	c.t.Helper()
	n := c.nodes[i]
	if n.Broker() != nil {
		c.t.Fatalf("clustertest: node %s is running", n.Name)
	}
	if c.dir == "" {
		c.t.Fatalf("clustertest: node %s has no directory; use WithDisk", n.Name)
	}
	c.leaveFolder(n)
	return c.folder(n)
}

// leaveFolder copies the data of a node that was killed, so that the node can start again at once.
// The broker that was killed still exists in this process, and keeps its files locked for two
// seconds or more. If the node waited for that, the others would have evicted it before it
// returned. The contents of the old files do not change any more, so the copy is complete.
func (c *Cluster) leaveFolder(n *Node) {
	if !n.wasKilled || c.dir == "" {
		return
	}
	// A write that was in progress when the node was killed ends now, with or without success.
	time.Sleep(time.Millisecond)
	old := c.folder(n)
	n.folders++
	n.wasKilled = false
	if _, err := os.Stat(old); os.IsNotExist(err) {
		return
	}
	if err := copyAll(c.folder(n), os.DirFS(old)); err != nil {
		c.t.Fatalf("clustertest: node %s: %v", n.Name, err)
	}
}

// copyAll copies a file system into a new directory. It starts again if a file disappears
// meanwhile: a broker that was killed cannot write, but may still remove a temporary file.
func copyAll(dir string, from fs.FS) (err error) {
	const attempts = 10
	for range attempts {
		err = os.CopyFS(dir, from)
		if !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if err := os.RemoveAll(dir); err != nil {
			return err
		}
	}
	return err
}
