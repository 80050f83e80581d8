# The machines' root is an overlay, which cannot be exported after the move out.
options() { echo "--mirror 16M --on a:vg0,b:vg0 --set directory=/keep/nfs --set clients=10.77.0.0/24"; }
access() { echo clients=192.0.2.0/24 clients=10.77.0.0/24; }
before() {
    install -d -m 777 /keep/nfs /keep/nfs/d
    cp /etc/passwd /keep/nfs/d/0.first
}
put() {
    nfs-cp /etc/passwd "nfs://$ip/d/$1.$$?version=4"
}
get() {
    files=$(nfs-ls "nfs://$ip/d?version=4")
    echo "$files" | awk '$5 > 0 { print $6 }' | cut -d. -f1
}
