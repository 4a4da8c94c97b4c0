"""Model-labelled sentences that give a password away, with `{}` in its place, and ordinary talk of passwords."""


def split_examples(examples: str) -> list[str]:
    return examples.strip().replace("\n", " | ").split(" | ")


PASSWORDS = (
    "hunter2",
    "Tr0ub4dor&3",
    "Sommer2024",
    "xK9#mQ2$vL",
    "s3cr3t-Pa55",
    "Passw0rd",
    "blue_Falcon77",
    "p@ssw0rd",
    "123456abc",
)

SENTENCES = split_examples("""
Log in to staging with user admin and password {} | Grafana: user admin, pw {} | The pw for the router is {}.
pw: {} | DB_PW={} | Use password {} for the replica | user root pass {} | The wifi password's {} | root pwd {}
Use {} as the password | {} is the admin password | The login is admin / {} | credentials: admin:{}
Password for db.example.org: {} | The password (staging) is "{}" | Admin password - {} | user/password: admin/{}
CREATE USER app WITH PASSWORD '{}'; | CREATE USER app IDENTIFIED BY '{}'; | the password is **{}**
数据库密码是{}，不要外传 | 用户名admin，密码{} | 密碼：{} | 把口令改成 {} 了 | 测试环境的password是{}
डेटाबेस का पासवर्ड {} है। | সার্ভারের পাসওয়ার্ড হলো {} | سرور کا پاس ورڈ {} ہے
كلمة المرور لقاعدة البيانات هي {} | كلمة السر: {} | رمز عبور سرور {} است
La contraseña de la base de datos es {} | usuario admin y clave {} | CONTRASEÑA: {} | contrasena {}
Le mot de passe du serveur est {} | mdp : {} | Mot de passe\u00a0: «\u00a0{}\u00a0» | A senha do banco é {}
Пароль от базы — {} | Вход под admin с паролем {} | пароль от сервера {}
Kata sandi server adalah {} | passwordnya {} | Das Datenbankpasswort lautet {} | Das Kennwort für den Router ist „{}“
パスワードは{}です | パスワードを「{}」に変更した | 비밀번호는 {}입니다 | 비번: {}
La password del server è {} | Het wachtwoord van de server is {} | Hasło do bazy to {} | Sunucunun şifresi {}
the pass is {} | Das Passwort wurde auf {} geändert | La clave del wifi es {} | Пароль администратора: {}
root密码已经改为{} | The password was changed to {}.
ŞİFRE: {} | Mật khẩu máy chủ là {} | รหัสผ่านคือ {}
""")

CONNECTION_STRINGS = split_examples("""
Server=db;Database=shop;User Id=sa;Password={};Encrypt=true | Driver={ODBC Driver 18};Uid=app;Pwd={{}}
host=db port=5432 user=app password={} sslmode=require | cache.internal:6380,password={},ssl=True
jdbc:postgresql://db/shop?user=app&password={}&ssl=true | jdbc:oracle:thin:shop/{}@db:1521/orcl | sqlplus shop/{}@orcl
postgres://app:{}@db/shop | redis://:{}@db | app:{}@db.internal:5432/shop | smtp://ana@example.org:{}@mail.internal
""")

TALK = split_examples("""
The password is in 1Password | The password manager is KeePass2 | The password hash is PBKDF2-HMAC-SHA256
The password is base64-encoded | The password is AES-256-GCM encrypted | Password reset is broken on iOS17.2
Fix password validation on Python3.12 | The password bug is JIRA-1234 | The password leak is CVE-2024-12345
Password login was moved to OAuth2Client | Add user registration and password recovery | The password is required
Log in with user name and password fields | Log in with user admin and password from the vault
Log in as user admin with password authentication | The password timeout is 3600000 | The password was changed 2026-03-01
Rename password to newPassword | The password field is confirmPassword2 | Pass the password to sha256sum
Fix password i18n-strings | The password of server01 is in the vault | Rotate the password for db-prod-01
Reset the password on staging2 | Run pwd inside build2024 | pw = getpwnam(name1) | All tests pass python311
The password is "required" | The password label is "Your password" | Use argon2id as the password hash
The login is handled by auth/oauth2client | The credentials are in config/prod2024 | Fix password reset (#123456)
Ask for the password. The host is db01prod | Password minimum is 12chars | Fix login: allauth/socialaccount2
The password check was added in 3f786850e3 | The password service is eu-west-1 only | The password is case-sensitive
The password column is varchar255 | Password rotation is Q3-2026 | 密码错误码是40001 | Login with OAuth2/OpenID2
密码使用bcrypt加密 | 密码保存在1Password中 | 密码必须至少8位 | 密码重置接口是/api/v2/reset | 密码算法是SHA-256
La contraseña es obligatoria | La clave primaria es user_id2 | La clave de caché es session42 | A senha expira em 90dias
Le mot de passe est haché avec Argon2id | Das Passwort ist mindestens 12-stellig | Das Passwort liegt auf server01
Пароль хранится в KeePass2 | Пароль меняется каждые 90 дней | Пароль от server01 знает Анна
パスワードはArgon2idでハッシュ化する | パスワードは1Passwordに保存する | 비밀번호는 SHA-256으로 해시한다
पासवर्ड 1Password में है | Şifreleme AES256GCM ile yapılır | Hasło jest w Vault
Server=db;User Id=sa;Password=${DB_PASSWORD}; | Server=db;Uid=app;Pwd=<password>; | Server=db;Uid=app;Pwd=myPassword;
connect(host=host, user=user, password=stored) | host=%s user=%s password=%s | http://localhost:4873/@scope/name
sqlplus user/password@orcl | mailto:ana2026@example.org | image:python311@sha256:1234 | https://example.org:8443/u/ana@example.org
""")
