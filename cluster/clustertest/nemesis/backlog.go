package nemesis

// BacklogWindow returns the argument of [shoal.WithBacklogWindow] for a run with a seed. The queues
// of a run are too short to leave memory by default. So half of the seeds have a window of one or
// two messages, with which every fault meets queues that are on disk.
func BacklogWindow(seed uint64) int { return [...]int{0, 1, 0, 2}[(seed+seed/2+seed/16)%4] }
