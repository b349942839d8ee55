// Package sessionkv has the records of a session in a Storage. The store of a single broker, and
// that of a cluster, each commit the Ops that it returns. The files spool_*.go page long queues.
//
//	Space "sessions"          key ClientID           → the fsm.Meta of a single broker's session
//	Space "session/ClientID"  key "m"                → the fsm.Meta in a shared store, and the epoch
//	                          key "q" + number       → an entry of the queue
//	                          key "p" + number       → its packet identifier and state, once it was sent
//	                          key "r" + identifier   → a QoS 2 message received and not released
//	                          key "s" + filter       → a Subscription
//	                          key "d"                → see InDoubtKey
//	                          key "n"                → see SummaryKey
//	                          key "k"                → the fsm.Backlog in a shared store
//	                          key "l"                → the position in the list of broadcasts
//	Space "wills"             key number             → ClientID, when it is due, and the Will
//	Space "bodies"            the bodies that several entries share; see spool_queue.go
//
// The replicated log and the answers in a takeover have the same encodings of a Subscription and a
// Will. A change of any record needs a new format level. The samples are those of package engine.
//
// # A new field of a session
//
// These places copy a session field by field, so each needs the new one. A search for
// DisconnectedAt finds most of them. TestSessionWakesAsItFellAsleep and
// TestPackingLosesNoFieldOfASession need a sample of the field.
//
//	any store       fsm.Meta and engine.Session.Meta; call Session.LogMeta after a change
//	a Storage       encodeMeta and ReadMeta; SharedMetaOp appends the epoch to the same bytes
//	a restart       engine/store_restore.go
//	a shared store  loader.go, which fills an fsm.Session
//	the log         in package fsm: session.go, changes.go, records.go, snapshot.go, checksums.go
//	a failover      restoreExpiry in engine/place_failover.go, which adopted sessions use too
//	a takeover      EncodeOffer and BeginFetch in engine/place_takeover.go, which use no fsm.Meta
//	sleep           Session.code in engine/session_record.go
//	a backup        fsm.SessionCopy, engine/backup.go and backup/format.go
package sessionkv
