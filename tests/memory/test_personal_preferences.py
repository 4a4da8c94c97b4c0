"""Which texts are about the person rather than about a repository. The examples are model-labelled."""

from cortex.memory.facts.personal_preferences import is_about_person

PERSONAL = """
I prefer short answers | The user likes tabs | User prefers pnpm over npm | I don’t like emoji in commit messages
I am allergic to nuts | My name is Ana | The user's time zone is Europe/Vienna | The user wants concise answers
The user is a senior Go developer | I always use vim | I prefer tabs for indentation | Prefers dark themes | The user prefers that tests come first
Ich bevorzuge kurze Antworten | Der Nutzer mag Tabs | Ich arbeite lieber mit Vim
Prefiero respuestas cortas | Al usuario le gustan los tabuladores | Soy alérgica a las nueces
Je préfère les réponses courtes | L’utilisateur aime les tabulations
Я предпочитаю короткие ответы | Пользователь любит табы | Меня зовут Анна
我喜欢简短的回答 | 用户偏好使用制表符 | 我对花生过敏
私は短い回答が好きです。 | ユーザーはタブを好む | 저는 짧은 답변을 선호합니다. | 사용자는 탭을 좋아한다
"""
OTHER = """
We prefer small pull requests | Prefer pnpm over npm | I prefer tabs in this repository | I like that | I like your idea
The user prefers Postgres for the billing service | I prefer the second one | I prefer option B | I fixed the build
Users prefer the old checkout | The user likes a post by tapping twice | User likes are stored in Redis
The user's name is stored in the session | The user is redirected to the login | User preferences are cached
Ana: I prefer tea | user: I like tabs | I prefer tabs, do you? | I prefer mocks in tests/api | I prefer to stop now
The user wants a button for exports | Call me when the build is done
User prefers Postgres over MySQL for billing | User lives in models.user
Ich bevorzuge hier Tabs | Die Nutzer bevorzugen Tabs | Ich mag das | Prefiero tabuladores en este proyecto
Los usuarios prefieren pagar con tarjeta | Je préfère cette solution | Les utilisateurs préfèrent le mode sombre
Я предпочитаю табы в этом проекте | Пользователи предпочитают карты | 我喜欢这个方案 | 用户偏好设置保存在数据库中
我们喜欢小的提交 | 私はこの案が好きです | ユーザーは好きな色を選べる | 사용자는 선호하는 색을 고를 수 있다
"""


def split_examples(examples: str) -> list[str]:
    return examples.strip().replace("\n", " | ").split(" | ")


def test_preferences_and_traits_are_recognised_in_eight_languages() -> None:
    assert [text for text in split_examples(PERSONAL) if not is_about_person(text)] == []


def test_repository_rules_app_users_and_dialogue_are_not_personal() -> None:
    texts = [*split_examples(OTHER), "", "I prefer tea\nBo: I do not", "I prefer " + "very " * 100 + "long texts"]

    assert [text for text in texts if is_about_person(text)] == []
