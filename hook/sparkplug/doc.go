// Package sparkplug makes the broker a Sparkplug Aware MQTT Server, as chapter 10 of the Sparkplug
// 3.0 specification defines it. A host application that starts late can then read the metrics that
// each edge node and device has declared, without asking all of them for a rebirth.
//
//	aware, err := sparkplug.New(sparkplug.Config{})
//	broker, err := shoal.New(shoal.WithHook(aware), …)
//
// The broker retains a copy of the latest NBIRTH and DBIRTH of each edge node and device, whether a
// client, a bridge or the application has published it:
//
//	spBv1.0/G1/NBIRTH/E1      $sparkplug/certificates/spBv1.0/G1/NBIRTH/E1
//	spBv1.0/G1/DBIRTH/E1/D1   $sparkplug/certificates/spBv1.0/G1/DBIRTH/E1/D1
//
// No client can publish below $sparkplug. A reader needs the permission to subscribe there, which a
// rule for "#" does not give, and gets only the certificates of births that it may subscribe to as
// well. In a cluster, give the hook to all nodes.
//
// A certificate is an ordinary retained message with the QoS and the properties of its birth. So it
// is replicated, survives restarts, and counts towards the limits of retained messages. If a limit
// refuses it, the birth is still delivered, the refusal is counted, and the previous certificate is
// deleted, because that one may declare other metrics. A death does not delete a certificate; use
// [shoal.Broker.DeleteRetained] for an edge node that is gone permanently.
//
// # Tenants and mount points
//
// The clients of a tenant or below a mount point cannot reach topics that start with "$". So their
// births are retained only if [Config] asks for it, and below their own prefix:
//
//	acme/spBv1.0/G1/NBIRTH/E1   acme/_sparkplug/certificates/spBv1.0/G1/NBIRTH/E1
//
// These clients still subscribe to $sparkplug/certificates/…, which the hook rewrites for them. ACL
// rules must name the topic with _sparkplug, which unlike $sparkplug matches "#".
package sparkplug
