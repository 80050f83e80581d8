<cib crm_feature_set="3.16.2" validate-with="pacemaker-3.9" epoch="40" num_updates="7" admin_epoch="0">
  <configuration>
    <crm_config>
      <cluster_property_set id="cib-bootstrap-options">
        <nvpair id="opt-stonith" name="stonith-enabled" value="true"/>
        <nvpair id="opt-name" name="cluster-name" value="mycluster"/>
      </cluster_property_set>
    </crm_config>
    <nodes>
      <node id="1" uname="pcmk-1"/>
      <node id="2" uname="pcmk-2">
        <instance_attributes id="nodes-2"><nvpair id="nodes-2-standby" name="standby" value="on"/></instance_attributes>
      </node>
      <node id="3" uname="pcmk-3"/>
    </nodes>
    <resources>
      <primitive id="ClusterIP" class="ocf" provider="heartbeat" type="IPaddr2">
        <instance_attributes id="ClusterIP-ia">
          <nvpair id="ip-ip" name="ip" value="192.168.122.120"/>
          <nvpair id="ip-mask" name="cidr_netmask" value="24"/>
        </instance_attributes>
        <operations><op id="ip-mon" name="monitor" interval="30s"/></operations>
      </primitive>
      <primitive id="WebSite" class="ocf" provider="heartbeat" type="apache">
        <instance_attributes id="WebSite-ia">
          <nvpair id="web-conf" name="configfile" value="/etc/httpd/conf/httpd.conf"/>
        </instance_attributes>
        <operations>
          <op id="web-start" name="start" interval="0s" timeout="40s"/>
          <op id="web-stop" name="stop" interval="0s" timeout="60s"/>
          <op id="web-mon" name="monitor" interval="1min" timeout="20s"/>
        </operations>
        <meta_attributes id="WebSite-meta"><nvpair id="web-mig" name="migration-threshold" value="4"/></meta_attributes>
      </primitive>
      <group id="mail">
        <primitive id="spool" class="ocf" provider="heartbeat" type="Filesystem">
          <instance_attributes id="spool-ia">
            <nvpair id="spool-dev" name="device" value="/dev/vg/spool"/>
            <nvpair id="spool-dir" name="directory" value="/var/spool/mail"/>
            <nvpair id="spool-fs" name="fstype" value="ext4"/>
          </instance_attributes>
        </primitive>
        <primitive id="postfix" class="systemd" type="postfix"/>
      </group>
      <clone id="dlm-clone"><primitive id="dlm" class="ocf" provider="pacemaker" type="controld"/></clone>
      <primitive id="ipmi" class="stonith" type="fence_ipmilan"/>
    </resources>
    <constraints>
      <rsc_order id="web-after-ip" first="ClusterIP" then="WebSite"/>
      <rsc_colocation id="web-with-ip" rsc="WebSite" with-rsc="ClusterIP" score="INFINITY"/>
      <rsc_location id="web-prefers" rsc="WebSite" node="pcmk-1" score="500"/>
      <rsc_location id="cli-prefer-WebSite" rsc="WebSite" node="pcmk-2" score="INFINITY"/>
      <rsc_location id="mail-never" rsc="mail">
        <rule id="mail-never-rule" score="-INFINITY">
          <expression id="mail-never-node" attribute="#uname" operation="eq" value="pcmk-3"/>
        </rule>
      </rsc_location>
      <rsc_colocation id="mail-not-web" rsc="mail" with-rsc="WebSite" score="-INFINITY"/>
      <rsc_order id="mail-after-web" first="WebSite" then="mail"/>
      <rsc_order id="dlm-first" first="dlm-clone" then="mail"/>
    </constraints>
    <rsc_defaults>
      <meta_attributes id="rsc-options"><nvpair id="sticky" name="resource-stickiness" value="100"/></meta_attributes>
    </rsc_defaults>
  </configuration>
  <status/>
</cib>
