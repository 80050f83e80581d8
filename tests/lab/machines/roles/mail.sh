options() { echo "--mirror 32M --on a:vg0,b:vg0"; }
everywhere() {
    useradd -m -p "$(openssl passwd -1 secret)" lab
}
before() {
    postconf -e myhostname=mail.lab mydestination=lab mail_spool_directory=/var/mail/ smtpd_peername_lookup=no \
        smtpd_tls_security_level=none alias_maps= default_transport=error
    case $(dovecot --version) in
        2.3.*) set -- 'mail_location = maildir:/var/mail/%u' 'disable_plaintext_auth = no' ;;
        *) set -- 'mail_driver = maildir' 'mail_path = /var/mail/%{user}' 'auth_allow_cleartext = yes' ;;
    esac
    printf '%s\n' "$@" 'ssl = no' > /etc/dovecot/local.conf
    install -d -o lab -g lab /var/mail/lab /var/mail/lab/cur /var/mail/lab/new /var/mail/lab/tmp
    printf 'Subject: 0\n\n' > /var/mail/lab/new/first
}
put() {
    printf 'Subject: %s\r\n\r\n' "$1" | curl -sS "smtp://$ip" --mail-from lab@lab --mail-rcpt lab@lab -T -
}
get() {
    python3 -c "import imaplib, re; c = imaplib.IMAP4('$ip'); c.login('lab', 'secret'); c.select(); \
        print(*re.findall(r'Subject: (\d+)', str(c.fetch('1:*', 'RFC822.HEADER'))), sep='\n')"
}
