<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>Villein</short>
  <description>Gossip and all other traffic between Villein agents. Allow it from every member of the cluster.</description>
  <port protocol="tcp" port="7946"/>
  <port protocol="udp" port="7946"/>
</service>
