import org.eclipse.paho.client.mqttv3.MqttConnectOptions;
import org.eclipse.paho.mqttv5.client.MqttConnectionOptions;
import org.eclipse.paho.mqttv5.common.MqttMessage;

/**
 * An MQTT client for the tests beside it. It has only the command "report" of script_test.go: it
 * publishes numbers with a persistent session, and writes those that Paho says are delivered.
 */
class Client {
    static final int KEEP_ALIVE_SECONDS = 5;
    static final long KEEP_SECONDS = 600;

    interface Connection {
        void publish(byte[] payload) throws Exception;
    }

    public static void main(String[] args) throws Exception {
        var url = "tcp://" + args[1] + ":" + args[2];
        int count = Integer.parseInt(args[4]);
        int pause = Integer.parseInt(args[5]);
        if (args[3].equals("5")) {
            reportWithMqtt5(url, count, pause);
        } else {
            reportWithMqtt3(url, count, pause);
        }
        System.exit(0);
    }

    static void reportWithMqtt3(String url, int count, int pause) throws Exception {
        var client = new org.eclipse.paho.client.mqttv3.MqttAsyncClient(
                url, "device", new org.eclipse.paho.client.mqttv3.persist.MemoryPersistence());
        var options = new MqttConnectOptions();
        options.setCleanSession(false);
        options.setKeepAliveInterval(KEEP_ALIVE_SECONDS);
        options.setWill("wills", "gone".getBytes(), 1, false);
        client.connect(options).waitForCompletion();
        report(payload -> client.publish("readings", payload, 1, false).waitForCompletion(), count, pause);
        client.disconnect().waitForCompletion();
    }

    static void reportWithMqtt5(String url, int count, int pause) throws Exception {
        var client = new org.eclipse.paho.mqttv5.client.MqttAsyncClient(
                url, "device", new org.eclipse.paho.mqttv5.client.persist.MemoryPersistence());
        var options = new MqttConnectionOptions();
        options.setCleanStart(false);
        options.setSessionExpiryInterval(KEEP_SECONDS);
        options.setKeepAliveInterval(KEEP_ALIVE_SECONDS);
        options.setWill("wills", new MqttMessage("gone".getBytes()));
        client.connect(options).waitForCompletion();
        report(payload -> client.publish("readings", payload, 1, false).waitForCompletion(), count, pause);
        client.disconnect().waitForCompletion();
    }

    static void report(Connection connection, int count, int pause) throws Exception {
        for (int number = 0; number < count; number++) {
            connection.publish(Integer.toString(number).getBytes());
            System.out.println(number);
            Thread.sleep(pause);
        }
    }
}
