package cluster

import (
	"fmt"

	"github.com/shoalmq/shoal/internal/base/clusterapi"
)

// checkRenamed returns an error if Dir has no log, but would have one if this node had another
// name. A new cluster would then start empty beside the data of the old one.
func (c *Config) checkRenamed() error {
	logs := clusterapi.LogsOfOtherNames(c.Dir, c.Name)
	if len(logs) == 0 || clusterapi.HasLog(c.Dir) {
		return nil
	}
	return fmt.Errorf("this node creates no empty cluster beside the data of node %s in %s: "+
		"use that Name if this node was renamed; to join that cluster, start its nodes; for a new "+
		"cluster, move that directory away", logs[0].Node, logs[0].Dir)
}

// mayCreate is Config.MayCreate with its default.
func (c *Cluster) mayCreate() error {
	if c.openGossip != nil {
		return c.openGossip
	}
	if c.cfg.MayCreate != nil {
		return c.cfg.MayCreate()
	}
	return c.renamed
}
