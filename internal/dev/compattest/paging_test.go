package compattest_test

import "github.com/shoalmq/shoal/internal/broker/engine"

// TestRecordBacklogs needs short queues to leave memory. In a57279f8 its small window does that.
func init() { engine.PageSmallSharedBacklogs.Store(true) }
