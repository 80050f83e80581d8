# like postgresql
options() { echo "--from a --set read_address=10.77.0.70/24"; }
