package admin

import (
	"context"
	"time"

	"github.com/shoalmq/shoal"
	api "github.com/shoalmq/shoal/internal/operate/adminapi"
)

const (
	binary       = "application/octet-stream"
	drainTimeout = time.Hour
)

func (h *Handler) clusterRoutes() {
	status := reads("/status", "Describe the health of the cluster, and all nodes")
	status.statistics = true
	handle(h, status, h.status)
	drain := changes("POST", "/node/drain", "drain node",
		"Send the clients of a node to the others; it accepts none until that is undone")
	drain.long = true
	handle(h, drain, h.drain)
	handle(h, changes("DELETE", "/node/drain", "undrain node", "Let a drained node accept clients again"),
		func(ctx context.Context, _ *call, in api.NodeRef) (nothing, error) {
			return nothing{}, h.cfg.Broker.UndrainNode(ctx, in.Node)
		})
	handle(h, changes("DELETE", "/node", "remove node", "Remove a node that has failed or stopped"),
		func(ctx context.Context, _ *call, in api.NodeRef) (nothing, error) {
			return nothing{}, h.cfg.Broker.RemoveNode(ctx, in.Node)
		})
	backup := changes("GET", "/backup", "backup",
		"Download all sessions, queues, retained messages and bans")
	backup.long = true
	backup.produces = binary
	handle(h, backup, func(ctx context.Context, c *call, _ nothing) (nothing, error) {
		_, err := h.cfg.Broker.Backup(ctx, c, shoal.BackupOptions{})
		return nothing{}, err
	})
	restore := changes("POST", "/restore", "restore",
		"Restore a backup, or only its users or its message rules")
	restore.long = true
	restore.consumes = binary
	handle(h, restore, func(ctx context.Context, c *call, in api.RestoreRequest,
	) (api.Backup, error) {
		o := shoal.BackupOptions{TempDir: h.cfg.TempDir, Replace: in.Replace}
		if in.Only != "" {
			o.Tables = []string{"shoal." + in.Only}
		}
		s, err := h.cfg.Broker.Restore(ctx, c, o)
		return api.Backup(s), err
	})
}

// status leaves out the problems and warnings for a caller who may only get statistics, because
// they may name clients and topics.
func (h *Handler) status(ctx context.Context, c *call, _ nothing) (api.Status, error) {
	s, err := h.cfg.Broker.ClusterStatus(ctx)
	if c.who.role == roleNone {
		hidden := []string{"the details need a token"}
		s.Problems = hidden[:min(len(s.Problems), 1)]
		s.Warnings = hidden[:min(len(s.Warnings), 1)]
	}
	return clusterOf(s), err
}

// drain continues if its request is cancelled. The node has closed its listeners by then, and
// should not stay half drained.
func (h *Handler) drain(ctx context.Context, _ *call, in api.DrainRequest) (nothing, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), drainTimeout)
	defer cancel()
	return nothing{}, h.cfg.Broker.DrainNode(ctx, in.Node,
		shoal.DrainOptions{Rate: int(min(in.Rate, 1<<30))})
}
