package testservers

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shoalmq/shoal/internal/testkit/testports"
)

// KafkaClusterID is the ID of each Kafka that a test starts.
const KafkaClusterID = "Tm90IGEgcmVhbCBvbmUhIQ"

// KafkaServer is a Kafka with further listeners.
type KafkaServer struct {
	*Server
	// SASLAddr demands PLAIN with the user bridge and the password secret.
	SASLAddr, TLSAddr, ControllerAddr string
}

// Kafka starts a single Apache Kafka server in KRaft mode, from the jars that make kafka installs.
// Its data survives Kill and Start. It allows everything on resources without ACLs.
func Kafka(t testing.TB) *Server {
	t.Helper()
	return startKafka(t, nil).Server
}

// StrictKafka is Kafka for a server that creates no topics by itself, as managed ones do. It also
// listens with SASL, and with TLS.
func StrictKafka(t testing.TB, certificate tls.Certificate) *KafkaServer {
	t.Helper()
	key, err := x509.MarshalPKCS8PrivateKey(certificate.PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	store := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})
	for _, der := range certificate.Certificate {
		store = append(store, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})...)
	}
	return startKafka(t, []string{
		"auto.create.topics.enable=false",
		"ssl.keystore.type=PEM", "ssl.keystore.location=" + writeFile(t, "kafka.pem", string(store)),
		"sasl.enabled.mechanisms=PLAIN",
		"listener.name.sasl_plaintext.plain.sasl.jaas.config=" +
			`org.apache.kafka.common.security.plain.PlainLoginModule required user_bridge="secret";`,
	})
}

// startKafka adds the listeners with SASL and TLS if there are strict properties, which configure
// them.
func startKafka(t testing.TB, strict []string) *KafkaServer {
	t.Helper()
	jars := kafkaJars(t)
	s := newServer(t, "java")
	address := func() string { return fmt.Sprint("127.0.0.1:", testports.Reserve(t, 1)[0]) }
	k := &KafkaServer{Server: s, ControllerAddr: address()}
	listeners := "PLAINTEXT://" + s.Addr()
	if strict != nil {
		k.SASLAddr = address()
		k.TLSAddr = address()
		listeners += ",SASL_PLAINTEXT://" + k.SASLAddr + ",SSL://" + k.TLSAddr
	}
	dir := t.TempDir()
	properties := writeFile(t, "server.properties", strings.Join([]string{
		"process.roles=broker,controller", "node.id=1",
		"controller.quorum.voters=1@" + k.ControllerAddr,
		"listeners=" + listeners + ",CONTROLLER://" + k.ControllerAddr,
		"advertised.listeners=" + listeners,
		"listener.security.protocol.map=" +
			"PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,SSL:SSL",
		"controller.listener.names=CONTROLLER", "log.dirs=" + filepath.Join(dir, "data"),
		"num.partitions=3", "auto.create.topics.enable=true",
		"offsets.topic.replication.factor=1", "offsets.topic.num.partitions=1",
		"transaction.state.log.replication.factor=1", "transaction.state.log.min.isr=1",
		"group.initial.rebalance.delay.ms=0",
		"authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"allow.everyone.if.no.acl.found=true",
		strings.Join(strict, "\n"), // a later line replaces an earlier one
		"",                         // so that the last line ends with a line feed
	}, "\n"))
	class := jars + string(os.PathSeparator) + "*"
	java := func(args ...string) []string {
		// A server that runs for seconds is not worth the work of Java's second compiler.
		return append([]string{"-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", class}, args...)
	}
	run(t, nil, s.path, java("kafka.tools.StorageTool", "format", "--cluster-id",
		KafkaClusterID, "--config", properties)...)
	s.args = java("-Xmx384m", "kafka.Kafka", properties)
	s.begin()
	return k
}

// kafkaJars returns the directory with Kafka's jars, or skips the test.
func kafkaJars(t testing.TB) string {
	t.Helper()
	jars := filepath.Join(ToolsDir(), "kafka")
	if found, err := filepath.Glob(filepath.Join(jars, "kafka_*.jar")); err == nil &&
		len(found) > 0 {
		return jars
	}
	const how = "Kafka's jars are not installed; make kafka installs them"
	if os.Getenv("SHOAL_REQUIRE_SERVERS") == "1" {
		t.Fatal(how, ", and SHOAL_REQUIRE_SERVERS=1")
	}
	t.Skip(how)
	return ""
}
