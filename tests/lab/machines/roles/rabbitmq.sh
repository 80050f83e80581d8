options() { echo "--mirror 96M --on a:vg0,b:vg0"; }
before() {
    printf '%s\n' 'loopback_users = none' 'disk_free_limit.absolute = 1MB' > /etc/rabbitmq/rabbitmq.conf
    systemctl restart rabbitmq-server
    ip=127.0.0.1 put 0
}
put() {
    broker "c.confirm_delivery(); c.basic_publish('', 'q', '$1', pika.BasicProperties(delivery_mode=2))"
}
get() {
    broker "while body := c.basic_get('q')[2]: print(body.decode())"
}
broker() {
    python3 -c "import pika
c = pika.BlockingConnection(pika.ConnectionParameters('$ip', stack_timeout=60)).channel()
c.queue_declare('q', durable=True)
$1"
}
